package rabbitmq_test

import (
	"context"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
	"github.com/ackafter/ackafter/rabbitmq"
)

// A quorum queue without a leader answers a passive declare with no messages and no consumers.
func TestQueueWithoutALeader(t *testing.T) {
	t.Parallel()
	b, err := newFakeBroker("held")
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	s, err := rabbitmq.Open(t.Context(), []string{b.url()}, "billing", &rabbitmq.Config{Logger: quiet()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(t.Context())
	if _, err := s.Receive(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		consumers uint32
		lag       int64
		healthy   bool
	}{{0, -1, true}, {0, -1, false}, {1, 1, true}} {
		b.mu.Lock()
		b.consumers = step.consumers
		b.mu.Unlock()
		lag := s.Describe(t.Context()).Lag
		if err := s.Health(); lag != step.lag || (err == nil) != step.healthy {
			t.Errorf("answer %d: lag %d, %v; want %+v", i, lag, err, step)
		}
	}
}

// While a classic queue's node is frozen, the other nodes keep their connections and consumers, and answer no declare.
func TestQueueOnAFrozenNode(t *testing.T) {
	t.Parallel()
	b, err := newFakeBroker("held")
	if err != nil {
		t.Fatal(err)
	}
	defer b.close()
	cfg := &rabbitmq.Config{RequestTimeout: 2 * time.Second, Heartbeat: time.Hour, Logger: quiet()} // The fake sends no heartbeats.
	s, err := rabbitmq.Open(t.Context(), []string{b.url()}, "billing", cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(t.Context())
	held, err := s.Receive(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	failsAfterHeartbeat := func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		s.Describe(ctx)
		return s.Health() != nil
	}

	b.freeze()
	if failsAfterHeartbeat() {
		t.Errorf("before the request's timeout: %v", s.Health())
	}
	sourcetest.Until(t, "Health reports the silent queue", failsAfterHeartbeat)

	if err := held[0].Ack(t.Context()); err != nil {
		t.Fatal(err)
	}
	sourcetest.Until(t, "an ack counts as work", func() bool { return s.Health() == nil })
	sourcetest.Until(t, "Health reports the queue again", failsAfterHeartbeat)

	b.thaw()
	sourcetest.Until(t, "the answer ends the report", func() bool { return s.Health() == nil })
	if st := s.Stats(); st.Epochs != 1 {
		t.Errorf("the source has had %d channels, want 1", st.Epochs)
	}
}
