package kafka_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/kafka"
)

// The first configured address stops leading to the cluster. The source still gets through a rebalance.
func TestFirstAddressFails(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*testing.T, *cutproxy.Proxy){
		"frozen": func(_ *testing.T, first *cutproxy.Proxy) { first.BlackHole(true) },
		"retired": func(_ *testing.T, first *cutproxy.Proxy) {
			first.Refuse(true)
			first.CutAll()
		},
		"another cluster": func(t *testing.T, first *cutproxy.Proxy) {
			first.Redirect(newFake(t, kfake.ClusterID("other")).ListenAddrs()[0])
			first.CutAll()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newFake(t, kfake.NumBrokers(3), kfake.SeedTopics(1, "orders"))
			first := cutproxy.New(t, c.ListenAddrs()[0])
			events := newSpy()
			cfg := quick(t)
			cfg.RequestTimeout = time.Second
			cfg.Hooks = []kafka.Hook{events}
			s, err := kafka.Open(t.Context(), []string{first.Addr()}, "billing", []string{"orders"}, cfg)
			must(t, err)
			t.Cleanup(func() { must(t, s.Close(context.WithoutCancel(t.Context()))) })
			await(t, events.assigned)

			fail(t, first)
			rebalance(c)
			await(t, events.assigned)
			produce(t, producer(t, c), numbered("orders", 0, 1)...)
			ack(t, receive(t, s, 1)...)
			awaitCommitted(t, c, "orders", 0, 1)
		})
	}
}

// A new process finds the coordinator although its first broker accepts connections and never responds.
func TestOpenWithFrozenFirstBroker(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	frozen := cutproxy.New(t, c.ListenAddrs()[0])
	frozen.BlackHole(true)
	cfg := quick(t)
	cfg.RequestTimeout = time.Second
	s, err := kafka.Open(t.Context(), []string{frozen.Addr(), c.ListenAddrs()[0]}, "billing", []string{"orders"}, cfg)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close(context.WithoutCancel(t.Context()))) })
	produce(t, producer(t, c), numbered("orders", 0, 1)...)
	ack(t, receive(t, s, 1)...)
}

// The address of a broker that the source has discovered now belongs to another cluster, which lacks the topic.
// The source must not conclude that the topic was deleted.
func TestDiscoveredAddressLeadsToAnotherCluster(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.NumBrokers(3), kfake.SeedTopics(1, "orders"))
	other := newFake(t, kfake.ClusterID("other"))
	kept := c.CoordinatorFor("billing")
	must(t, c.MoveTopicPartition("orders", 0, kept))
	var reused atomic.Bool
	network := &cuttable{next: func(ctx context.Context, network, address string) (net.Conn, error) {
		if reused.Load() && address != c.ListenAddrs()[kept] {
			address = other.ListenAddrs()[0]
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	cfg := quick(t)
	cfg.Dial = network.dial
	s := openSource(t, c, []string{"orders"}, cfg)
	p := producer(t, c)
	reused.Store(true)
	for n := range int64(3) {
		network.cut()
		must(t, network.restore())
		produce(t, p, numbered("orders", 0, 1)...)
		eventually(t, "the record is committed", func() bool {
			ackArrivals(t, s)
			return committed(c, "orders", 0) > n
		})
	}
	if resets := s.Stats().Resets; resets != 0 {
		t.Errorf("the source reported %d resets", resets)
	}
}

// ackArrivals acks what arrives within a moment.
func ackArrivals(t *testing.T, s broker.Source) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	deliveries, err := s.Receive(ctx, 10)
	if !errors.Is(err, context.DeadlineExceeded) {
		must(t, err)
	}
	for _, d := range deliveries {
		_ = d.Ack(t.Context()) // A lost delivery comes again.
	}
}
