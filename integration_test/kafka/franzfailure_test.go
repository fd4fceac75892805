package kafka_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/kafka/kafkafranz"
)

func outageShowsInHealth(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	events := newSpy()
	cfg := quick(t)
	cfg.Hooks = []kafka.Hook{events}
	s := openSource(t, c, []string{"orders"}, cfg)
	eventually(t, "healthy", func() bool { return s.Health() == nil })
	networkOf(s).cut()
	await(t, events.reconnects)
	eventually(t, "unhealthy", func() bool { return s.Health() != nil })
	must(t, networkOf(s).restore())
	await(t, events.back)
	produce(t, producer(t, c), numbered("orders", 0, 1)...)
	receive(t, s, 1)
	eventually(t, "healthy again", func() bool { return s.Health() == nil })
}

func unreadableOffsetIsRetried(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	produce(t, producer(t, c), numbered("orders", 0, 3)...)
	commitOffset(t, c, 2)
	fault := c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: "orders", Err: kerr.TopicAuthorizationFailed})
	s := openSource(t, c, []string{"orders"}, quick(t))
	if got := bodies(receive(t, s, 1)); got[0] != "2" || fault.Hits() != 1 {
		t.Errorf("got %q after %d faults", got, fault.Hits())
	}
}

func lastingDenial(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: "orders", Err: kerr.TopicAuthorizationFailed, Count: 1000})
	s := openSource(t, c, []string{"orders"}, quick(t))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	// A source that retried without a delay would use up the faults.
	if _, err := s.Receive(ctx, 1); !errors.Is(err, kafka.ErrForbidden) || !strings.Contains(err.Error(), "orders") {
		t.Errorf("got %v, want ErrForbidden", err)
	}
}

func TestFranzOpenChecksAccess(t *testing.T) {
	t.Parallel()
	allow := func(resource kmsg.ACLResourceType, name string, op kmsg.ACLOperation) kfake.ACL {
		return kfake.ACL{Resource: resource, Name: name, Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: op, Allow: true}
	}
	c := newFake(t, kfake.SeedTopics(1, "orders", "described", "hidden"), kfake.EnableSASL(), kfake.EnableACLs(), kfake.User("PLAIN", "app", "secret",
		allow(kmsg.ACLResourceTypeTopic, "orders", kmsg.ACLOperationRead), allow(kmsg.ACLResourceTypeTopic, "missing", kmsg.ACLOperationRead),
		allow(kmsg.ACLResourceTypeTopic, "described", kmsg.ACLOperationDescribe), allow(kmsg.ACLResourceTypeGroup, "billing", kmsg.ACLOperationRead)))
	for _, row := range []struct {
		group, topic string
		want         error
	}{
		{"billing", "orders", nil},
		{"billing", "missing", kafka.ErrNoTopic},
		{"billing", "described", kafka.ErrForbidden},
		{"billing", "hidden", kafka.ErrForbidden},
		{"other", "orders", kafka.ErrForbidden},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		s, err := kafkasource.Franz.Open(ctx, c.ListenAddrs(), row.group, []string{row.topic}, quick(t), kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism()))
		if !errors.Is(err, row.want) || ctx.Err() != nil {
			t.Errorf("%+v: got %v", row, err)
		}
		if err == nil {
			must(t, s.Close(ctx))
		}
		cancel()
	}
}

// Open gives up on a refused password. A running source retries it.
func TestFranzRefusedPassword(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"), kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"))
	var refuse atomic.Bool
	c.ControlKey(int16(kmsg.SASLAuthenticate), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		res := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		res.ErrorCode = kerr.SaslAuthenticationFailed.Code
		return res, nil, refuse.Load()
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	login := kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism())
	s, err := open(ctx, kafkasource.Franz, c.ListenAddrs(), "billing", []string{"orders"}, quick(t), login)
	must(t, err)
	defer s.Close(ctx)
	awaitCommitted(t, c, "orders", 0, 0)

	refuse.Store(true)
	_, err = kafkafranz.Open(ctx, c.ListenAddrs(), "billing", []string{"orders"}, nil, login)
	if !errors.Is(err, kerr.SaslAuthenticationFailed) || ctx.Err() != nil {
		t.Fatalf("Open = %v, want the refusal at once", err)
	}
	networkOf(s).cut()
	must(t, networkOf(s).restore())
	eventually(t, "Health names the refusal", func() bool { return errors.Is(s.Health(), kerr.SaslAuthenticationFailed) })
	refuse.Store(false)
	produce(t, producer(t, c, login), numbered("orders", 0, 1)...)
	receive(t, s, 1)
}
