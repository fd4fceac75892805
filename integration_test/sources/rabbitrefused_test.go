package sources_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/rabbitmq"
)

// The address is that of a server that is no broker: the error says so, or what it
// may be, and neither it nor the log shows the password.
func TestRabbitAtAnotherServer(t *testing.T) {
	t.Parallel()
	host := func(address string) string {
		u, err := url.Parse(address)
		if err != nil {
			t.Fatal(err)
		}
		return u.Host
	}
	broker := servers.RabbitMQ(t)
	for _, row := range []struct {
		name, url string
		final     bool
		words     []string
	}{
		// It waits for the end of a request that never comes.
		{"management", "amqp://guest:s3cret@" + host(broker.Management), false, []string{"no response", "its AMQP port"}},
		{"postgres", "amqp://guest:s3cret@" + host(servers.Postgres(t)), false, []string{"no response", "its AMQP port"}},
		{"a broker without TLS", "amqps://guest:s3cret@" + host(broker.URL), true, []string{"does not speak TLS", "amqp://"}},
		{"management, with TLS", "amqps://guest:s3cret@" + host(broker.Management), true, []string{"does not speak TLS", "amqp://"}},
		{"nobody", "amqp://guest:s3cret@127.0.0.1:1", false, []string{"connection refused", "127.0.0.1:1"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			var log bytes.Buffer
			cfg := &rabbitmq.Config{DialTimeout: 1500 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(&log, nil))}
			ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
			defer cancel()
			began := time.Now()
			_, err := rabbitmq.Open(ctx, []string{row.url}, "orders", cfg)
			if took := time.Since(began); took > 20*time.Second {
				t.Errorf("Open returned after %v", took)
			}
			if err == nil || !says(err, row.words...) || errors.Is(err, rabbitmq.ErrNotAMQP) != row.final || errors.Is(err, context.DeadlineExceeded) == row.final {
				t.Errorf("Open = %v", err)
			}
			if !row.final && !kit.Holds(log.String(), "level=WARN", row.words[0]) {
				t.Errorf("the log does not say so:\n%s", log.String())
			}
			if err != nil && strings.Contains(err.Error()+log.String(), "s3cret") {
				t.Errorf("the password is shown: %v\n%s", err, log.String())
			}
			t.Log(err)
		})
	}
}

// The user is deleted while it consumes: tried again for 30 s, as it may be a change
// under way, then Run ends and says why. What it had not done is done by others.
func TestRabbitUserDeleted(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	r := kit.NewRabbitLine(t, "quorum")
	u, err := url.Parse(r.Server.URL)
	if err != nil {
		t.Fatal(err)
	}
	r.API(http.MethodPut, "users/"+r.Queue, map[string]string{"password": "s3cret", "tags": ""}, nil)
	t.Cleanup(func() { _ = r.TryAPI(http.MethodDelete, "users/"+r.Queue, nil, nil) })
	r.API(http.MethodPut, "permissions/%2F/"+r.Queue, map[string]string{"configure": "^$", "write": "^$", "read": ".*"}, nil)
	u.User = url.UserPassword(r.Queue, "s3cret")
	server := *r.Server
	server.URL = u.String()
	other := r.In(t)
	other.Server = &server
	c := other.Start(kit.Effect, nil, &rabbitmq.Config{ClientID: r.Queue})
	r.Publish(0, 3)
	kit.Eventually(t, time.Minute, "all are done", func() bool { return c.Count(inbox.FirstAttempt) == 3 })
	r.API(http.MethodDelete, "users/"+r.Queue, nil, nil)
	_ = r.TryAPI(http.MethodDelete, "connections/username/"+r.Queue, nil, nil) // newer brokers do so by themselves
	gone := time.Now()
	r.Publish(3, 3)
	err = c.Ended(t, 2*time.Minute)
	if took := time.Since(gone); took < 25*time.Second || took > time.Minute {
		t.Errorf("Run ended after %v", took)
	}
	if !errors.Is(err, rabbitmq.ErrLogin) || !says(err, "check the user and the password") || kit.Holds(err.Error()+c.Tail(), "s3cret") {
		t.Errorf("Run = %v", err)
	}
	t.Log(err)
	c = r.Start(kit.Effect, nil, nil)
	kit.Eventually(t, time.Minute, "the rest is done", func() bool { return c.Count(inbox.FirstAttempt) == 3 })
	c.Stop(t)
	kit.OnceEach(t, r.Pool, 6)
	r.Empty()
}
