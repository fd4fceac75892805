package bench

import (
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
)

func TestLatencyFigures(t *testing.T) {
	t.Parallel()
	var latencies []time.Duration
	for i := range 1001 {
		latencies = append(latencies, time.Duration(1000-i)*time.Millisecond)
	}
	f, err := newLatencyFigures(latencies, 5)
	if want := (latencyFigures{P50: 500, P99: 990, Max: 1000, Rate: 5}); err != nil || f != want {
		t.Errorf("figures %+v, %v, want %+v", f, err, want)
	}
	if _, err := newLatencyFigures(nil, 5); err == nil {
		t.Error("figures of nothing")
	}
}

// A message that was scheduled before counting began is done and not counted, and
// so is one that does not say when it was scheduled.
func TestWarmUpIsNotCounted(t *testing.T) {
	t.Parallel()
	m := newMeter(3)
	now := time.Now()
	m.counted = now.Add(-time.Minute)
	m.done(scheduledAt([]kafka.Header{{Key: scheduledHeader, Value: []byte("12")}}))
	m.done(scheduledAt(nil))
	m.done(m.counted)
	<-m.full
	if len(m.latencies) != 1 || m.latencies[0] < time.Minute {
		t.Errorf("latencies %v, want one of a minute", m.latencies)
	}
}
