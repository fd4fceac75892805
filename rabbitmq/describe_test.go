package rabbitmq_test

import (
	"testing"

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
