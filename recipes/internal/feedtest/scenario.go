// Package feedtest tests how the client of a broker.FedSource stops and starts. Package sourcetest has the scenario
// that recipes share with all sources.
package feedtest

import (
	"context"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// Broker is an empty topic or queue with one subscriber.
type Broker struct {
	// Receive is the recipe.
	Receive func(context.Context, *broker.Feed) error
	// Publish returns when the broker has the message. Equal keys stay in order.
	Publish func(ctx context.Context, key string, body []byte) error
	// Unacked counts the messages for which the broker has no ack.
	Unacked func(context.Context) (int, error)
	// AckDeadline is how long the broker waits for a silent client.
	AckDeadline time.Duration
}

// FailuresAndShutdown sends duplicates and failing messages, and stops the service while a handler runs.
func FailuresAndShutdown(t *testing.T, b Broker) {
	s := newService(t, b)
	s.publish(failsOnce, 3)
	s.publish(parksOnce, 6)
	s.publish(failsForGood, 6)
	s.send(s.sent[0])
	stop := s.start()
	s.requireAllHandled()

	s.publish(outlastsClient, 12)
	Until(t, "the slow handler runs", s.holding.Load)
	stop()
	if n := s.count("select count(*) from effects where kind = $1", outlastsClient); n != 1 {
		t.Fatalf("the handler that ran at shutdown has %d effects, want 1", n)
	}
	s.start()
	s.requireAllHandled()
	if n := s.slowDeliveries.Load(); n != 1 {
		t.Errorf("the message that ran at shutdown came %d times, want once: its ack was lost", n)
	}
	if n := s.count("select count(*) from inbox_parked where state = 'dead'"); n != 1 {
		t.Errorf("%d dead letters, want 1", n)
	}
}

// Pause pauses the consumer while the client holds messages, for four ack deadlines with three restarts.
func Pause(t *testing.T, b Broker) {
	s := newService(t, b)
	s.publish(failsAfterClient, 24)
	stop := s.start()
	Until(t, "the slow handler runs", s.holding.Load)
	if _, err := s.admin.Pause(t.Context(), consumerName, 0, ""); err != nil {
		t.Fatal(err)
	}
	Until(t, "the client has stopped", func() bool { return s.clientEnds.Load() == s.clientStarts.Load() })
	starts := s.clientStarts.Load()
	s.publish(succeeds, 24)
	<-time.After(b.AckDeadline) // The broker's clock is what is tested.
	for range 3 {
		stop()
		stop = s.start()
		<-time.After(b.AckDeadline)
	}
	if n := s.clientStarts.Load() - starts; n > 0 {
		t.Errorf("the client started %d times during the pause", n)
	}
	if _, err := s.admin.Resume(t.Context(), consumerName); err != nil {
		t.Fatal(err)
	}
	s.requireAllHandled()
	if n := s.slowDeliveries.Load(); n < 2 {
		t.Errorf("the held message came %d times, want it returned and delivered again", n)
	}
}
