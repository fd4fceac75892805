package sources_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/pprof"
	"strconv"
	"strings"
	"testing"
	"time"

	toxiclient "github.com/Shopify/toxiproxy/v2/client"
	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/rabbitmq"
)

// The channel or the connection is lost while five messages are in progress. The source
// resumes within 10 s after the fault ends. It loses no message and leaks no goroutine.
func TestRabbitSilentDeath(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name  string
		fault func(t *testing.T, r *kit.RabbitLine) rabbitFault
	}{
		{"(a) channel closed by the broker", doubledAck},
		{"(b) connection closed by the broker", forcedClose},
		{"(c) cannot be reached", refusedConnections},
		{"(e) black hole", swallowedTraffic},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			r := kit.NewRabbitLine(t, "quorum")
			survives(r, row.fault(t, r))
		})
	}
}

// rabbitFault is what takes a channel away.
type rabbitFault struct {
	cfg rabbitmq.Config
	// strike returns when the cause has ended.
	strike func(c *kit.RabbitRun)
	cause  string // what the source says of it
	// spared tells that the channel outlives it.
	spared bool
}

func doubledAck(t *testing.T, r *kit.RabbitLine) rabbitFault {
	wire := &stutter{}
	return rabbitFault{cfg: rabbitmq.Config{Dial: wire.dial}, cause: "unknown delivery tag", strike: func(c *kit.RabbitRun) {
		wire.on.Store(true)
		r.Publish(19, 1) // It was handled before, so it is acked at once.
		kit.Eventually(t, time.Minute, "the channel is closed", func() bool { return len(noted(&c.RabbitEvents, &c.Ends)) > 0 })
	}}
}

func forcedClose(_ *testing.T, r *kit.RabbitLine) rabbitFault {
	return rabbitFault{cfg: rabbitmq.Config{ClientID: r.Queue}, cause: "CONNECTION_FORCED", strike: func(*kit.RabbitRun) {
		r.CloseConnections(r.Queue)
	}}
}

func refusedConnections(t *testing.T, r *kit.RabbitLine) rabbitFault {
	proxy, host := proxyRabbit(r)
	return rabbitFault{cfg: rabbitmq.Config{Dial: proxy.Dial}, strike: func(*kit.RabbitRun) {
		cure, err := proxy.Refuse([]string{host})
		if err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Duration(kit.Sized(4, 30)) * time.Second) // This is how long the fault lasts.
		if err := cure(); err != nil {
			t.Fatal(err)
		}
	}}
}

func swallowedTraffic(t *testing.T, r *kit.RabbitLine) rabbitFault {
	proxy, host := proxyRabbit(r)
	cfg := rabbitmq.Config{Dial: proxy.Dial, Heartbeat: 2 * time.Second, DialTimeout: 2 * time.Second}
	return rabbitFault{cfg: cfg, strike: func(c *kit.RabbitRun) {
		cure, err := proxy.Poison("timeout", toxiclient.Attributes{"timeout": 0}, []string{host})
		if err != nil {
			t.Fatal(err)
		}
		kit.Eventually(t, time.Minute, "it is noticed", func() bool { return c.Source.Health() != nil })
		kit.Eventually(t, time.Minute, "connecting fails, too", func() bool { return len(noted(&c.RabbitEvents, &c.Failures)) > 1 })
		if err := cure(); err != nil {
			t.Fatal(err)
		}
	}}
}

// survives runs a consumer through a fault.
func survives(r *kit.RabbitLine, f rabbitFault) {
	r.Helper()
	const held, before, after = 5, 20, 10
	release := make(chan struct{})
	r.Publish(0, before)
	c := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if n, _ := strconv.Atoi(strings.TrimPrefix(m.MessageKey, "m-")); n < held {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-release:
			}
		}
		return kit.Effect(ctx, tx, m)
	}, &inbox.Config{Workers: held + 2, BatchSize: 1, HandlerTimeout: 5 * time.Minute}, &f.cfg)
	kit.Eventually(r.T, time.Minute, "all others are done", func() bool { return c.Count(inbox.FirstAttempt) == before-held })
	kit.Eventually(r.T, time.Minute, "their acks are sent", func() bool { return c.Source.Stats().Acks == before-held })
	baseline := goroutinesOf(r.Queue)
	f.strike(c)
	over := time.Now()
	r.Ch = r.Channel() // The old one may be gone, too.
	r.Publish(before, after)
	close(release)
	kit.Eventually(r.T, time.Minute, "all are done", func() bool { return r.Effects() == before+after })
	r.Logf("all done %v after the end of the fault; %+v", time.Since(over), c.Source.Stats())
	ends, consuming := noted(&c.RabbitEvents, &c.Ends), noted(&c.RabbitEvents, &c.Consuming)
	switch {
	case f.spared:
		if len(ends) > 0 {
			r.Errorf("the channel has ended: %+v", ends)
		}
	case len(ends) == 0 || len(consuming) != len(ends)+1:
		r.Errorf("%d channels have ended, it consumed %d times", len(ends), len(consuming))
	default:
		if ends[0].Lost < held || ends[0].Err == nil || !says(ends[0].Err, f.cause) {
			r.Errorf("ended %+v, want %d lost and %q", ends[0], held, f.cause)
		}
		if took := consuming[len(consuming)-1].Sub(over); took > 10*time.Second {
			r.Errorf("consuming again after %v", took)
		}
	}
	if err := c.Source.Health(); err != nil {
		r.Errorf("health: %v", err)
	}
	kit.Eventually(r.T, time.Minute, fmt.Sprintf("%d goroutines, as before", baseline), func() bool { return goroutinesOf(r.Queue) <= baseline })
	c.Stop(r.T)
	kit.Eventually(r.T, 10*time.Second, "no goroutine is left behind", func() bool { return goroutinesOf(r.Queue) == 0 })
	kit.OnceEach(r.T, r.Pool, before+after)
	if n := c.Attempts(); n != 0 {
		r.Errorf("%d attempts have failed", n)
	}
	r.Empty()
}

// goroutinesOf counts goroutines, whatever other tests do at the same time.
func goroutinesOf(name string) int {
	var profile bytes.Buffer
	if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
		return -1
	}
	n := 0
	for record := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(record, strconv.Quote(name)) {
			times, _, _ := strings.Cut(record, " ")
			if times, err := strconv.Atoi(times); err == nil {
				n += times
			}
		}
	}
	return n
}

// The queue is deleted during consumption.
func TestRabbitDeletedQueue(t *testing.T) {
	t.Parallel()
	for _, kind := range rabbitKinds {
		t.Run("stop/"+kind, func(t *testing.T) {
			t.Parallel()
			r := kit.NewRabbitLine(t, kind)
			r.Publish(0, 3)
			c := r.Start(kit.Effect, nil, nil)
			kit.Eventually(t, time.Minute, "all are done", func() bool { return r.Effects() == 3 })
			deleteQueue(r)
			err := c.Ended(t, time.Minute)
			if !errors.Is(err, rabbitmq.ErrNoQueue) || !says(err, r.Queue) {
				t.Errorf("Run = %v, want %v", err, rabbitmq.ErrNoQueue)
			}
			t.Log(err)
			if len(c.Deleted) != 1 || c.Deleted[0].Queue != r.Queue {
				t.Errorf("events %+v", c.Deleted)
			}
			kit.Eventually(t, 10*time.Second, "no goroutine is left behind", func() bool { return goroutinesOf(r.Queue) == 0 })
			kit.OnceEach(t, r.Pool, 3)
		})
	}
	t.Run("wait", func(t *testing.T) {
		t.Parallel()
		r := kit.NewRabbitLine(t, "quorum")
		r.Publish(0, 3)
		c := r.Start(kit.Effect, nil, &rabbitmq.Config{OnQueueDeleted: rabbitmq.QueueDeletedWait})
		kit.Eventually(t, time.Minute, "all are done", func() bool { return r.Effects() == 3 })
		baseline := goroutinesOf(r.Queue)
		deleteQueue(r)
		kit.Eventually(t, time.Minute, "Health says so", func() bool { return errors.Is(c.Source.Health(), rabbitmq.ErrNoQueue) })
		kit.Eventually(t, time.Minute, "it tries again", func() bool { return len(noted(&c.RabbitEvents, &c.Failures)) > 3 })
		r.Declare("quorum", nil)
		there := time.Now()
		r.Publish(2, 3) // One of them was handled before.
		kit.Eventually(t, time.Minute, "what comes now is done", func() bool { return r.Effects() == 5 })
		if took := time.Since(there); took > 10*time.Second {
			t.Errorf("consuming again after %v", took)
		}
		if err := c.Source.Health(); err != nil {
			t.Errorf("health: %v", err)
		}
		kit.Eventually(t, time.Minute, "the goroutines are as before", func() bool { return goroutinesOf(r.Queue) <= baseline })
		c.Stop(t)
		if len(c.Deleted) != 1 {
			t.Errorf("events %+v, want one", c.Deleted)
		}
		kit.OnceEach(t, r.Pool, 5)
		r.Empty()
	})
}

func deleteQueue(r *kit.RabbitLine) {
	r.Helper()
	if _, err := r.Ch.QueueDelete(r.Queue, false, false, false); err != nil {
		r.Fatal(err)
	}
}
