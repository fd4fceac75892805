package rabbitmq_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/rabbitmq"
)

// startNode starts a fake broker that has one message.
func startNode(t *testing.T, configure func(*fakeBroker)) *fakeBroker {
	t.Helper()
	b, err := newFakeBroker("order")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.close)
	b.change(configure)
	return b
}

func (b *fakeBroker) change(f func(*fakeBroker)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f(b)
}

func homeIsDown(b *fakeBroker) { b.homeIsDown = true }
func homeIsUp(b *fakeBroker)   { b.homeIsDown = false }

// dialFirst returns a Dial whose first connection goes to that node.
func dialFirst(first *fakeBroker) func(ctx context.Context, network, address string) (net.Conn, error) {
	var connected atomic.Bool
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != first.listener.Addr().String() && !connected.Load() {
			return nil, errors.New("not yet")
		}
		connected.Store(true)
		return new(net.Dialer).DialContext(ctx, network, address)
	}
}

// wantMessageFrom opens a source on both nodes, starting with first. The message must come from want.
func wantMessageFrom(t *testing.T, want, first, second *fakeBroker, cfg *rabbitmq.Config) {
	t.Helper()
	cfg.Logger = quiet()
	cfg.Dial = dialFirst(first)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	s, err := rabbitmq.Open(ctx, []string{first.url(), second.url()}, "billing", cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(t.Context())
	if _, err := s.Receive(ctx, 1); err != nil {
		t.Fatal(err)
	}
	if queued, _ := want.counts(); queued != 0 {
		t.Error("the message came from the wrong broker")
	}
}

// In a split cluster, only the nodes on the queue's side reach it.
func TestQueueBehindAnotherAddress(t *testing.T) {
	t.Parallel()
	cutOff, home := startNode(t, homeIsDown), startNode(t, homeIsUp)
	wantMessageFrom(t, home, cutOff, home, &rabbitmq.Config{})
}

// One address leads to a broker without the queue, and the queue's node restarts at the same time.
func TestAnotherBrokerWhileTheQueueIsDown(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) (member, stranger *fakeBroker) {
		member = startNode(t, homeIsDown)
		restart := time.AfterFunc(time.Second, func() { member.change(homeIsUp) })
		t.Cleanup(func() { restart.Stop() })
		return member, startNode(t, func(b *fakeBroker) { b.queue = "other" })
	}
	t.Run("the queue does not count as deleted", func(t *testing.T) {
		t.Parallel()
		member, stranger := start(t)
		wantMessageFrom(t, member, stranger, member, &rabbitmq.Config{})
	})
	t.Run("the queue is not created there", func(t *testing.T) {
		t.Parallel()
		member, stranger := start(t)
		stranger.change(func(b *fakeBroker) { b.creates = true })
		wantMessageFrom(t, member, member, stranger, &rabbitmq.Config{Declare: &rabbitmq.Declare{Type: rabbitmq.QueueClassic}})
	})
}

// A node that cannot reach the queue returns its messages as unroutable, as does another broker.
func TestOutboxFindsTheQueueBehindAnotherAddress(t *testing.T) {
	t.Parallel()
	cutOff, home := startNode(t, func(b *fakeBroker) { b.queue = "other" }), startNode(t, homeIsUp)
	cfg := &rabbitmq.PublisherConfig{RoutingKey: "billing", Dial: dialFirst(cutOff), Logger: quiet()}
	p, err := rabbitmq.OpenPublisher(t.Context(), []string{cutOff.url(), home.url()}, "", cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close(t.Context())
	for range 64 { // Each new connection goes to a random address.
		if err = p.Publish(t.Context(), &broker.Message{Body: []byte("probe"), FromOutbox: true}); !errors.Is(err, rabbitmq.ErrUnroutable) {
			break
		}
	}
	if queued, _ := home.counts(); err != nil || queued != 2 {
		t.Errorf("the queue has %d messages, want 2; the last probe: %v", queued, err)
	}
}
