package rabbitmq

import (
	"testing"
	"time"
)

func TestWindow(t *testing.T) {
	t.Parallel()
	const target = time.Minute
	w, now := newWindow(&Config{Prefetch: 50, AckTimeout: 8 * target}), time.Now()
	ack := func(n int, age time.Duration) {
		for range n {
			w.acked(now, now.Add(-age))
		}
	}
	for _, step := range []struct {
		name string
		do   func()
		want int
	}{
		{"a requeue in a pause", func() { ack(10, 0); w.shrink(now, 0) }, 50},
		{"only recent late acks count", func() { ack(9, target); now = now.Add(2 * target); ack(5, target); ack(30, 0); w.shrink(now, 2) }, 5},
		{"running handlers stay busy", func() { w.shrink(now, 8) }, 8},
		{"a late ack ends a series of quick ones", func() { ack(7, 0); ack(1, target); ack(7, 0); w.grow(0) }, 8},
		{"quick ones overtake one that waits", func() { ack(1, 0); w.grow(target) }, 8},
		{"a window of quick acks", func() { w.grow(0); w.grow(0) }, 16},
		{"growth ends at the prefetch", func() { ack(16, 0); w.grow(0); ack(32, 0); w.grow(0) }, 50},
	} {
		if step.do(); w.size() != step.want {
			t.Fatalf("%s: the window is %d, want %d", step.name, w.size(), step.want)
		}
	}
}
