package lanes_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/loop/lanes"
)

// workload is a handler whose later messages in a batch yield with some probability.
type workload struct {
	yield   func(size int) float64
	handler time.Duration
}

// run returns the mean size of the transactions and the handler runs per message.
func (w workload) run(t *testing.T, c *lanes.BatchSizer, messages int) (meanSize, runsPerMessage float64) {
	t.Helper()
	random := rand.New(rand.NewPCG(1, 2))
	var done, runs, transactions int
	for ; done < messages; transactions++ {
		size := c.Size()
		if size < 1 || size > 50 {
			t.Fatalf("size %d", size)
		}
		s := lanes.BatchSample{Taken: size, Messages: 1, Overhead: time.Millisecond}
		for ; s.Messages < size && !s.Yielded; s.Messages++ {
			s.Yielded = w.yield != nil && random.Float64() < w.yield(size)
		}
		s.Handlers = time.Duration(s.Messages) * w.handler
		c.Committed(s)
		if runs, done = runs+s.Messages, done+s.Messages; s.Yielded {
			done--
		}
	}
	return float64(done) / float64(transactions), float64(runs) / float64(done)
}

func TestSettles(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		workload
		least, most float64
	}{
		"no contention":   {workload{}, 50, 50},
		"stray yields":    {workload{yield: func(int) float64 { return 0.001 }}, 45, 50},
		"some contention": {workload{yield: func(size int) float64 { return 0.002 * float64(size) }}, 5, 15},
		"hot rows":        {workload{yield: func(int) float64 { return 0.3 }}, 1, 1.02},
		"slow handler":    {workload{handler: 10 * time.Millisecond}, 1, 1.01},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			controller := lanes.NewBatchSizer(50)
			if size, runs := c.run(t, controller, 50_000); size < c.least || size > c.most || runs > 1.03 {
				t.Errorf("mean size %.2f and %.3f runs a message, want %v to %v and at most 1.03", size, runs, c.least, c.most)
			}
			if (workload{}).run(t, controller, 5000); controller.Size() != 50 {
				t.Errorf("size %d after the cause has gone, want 50", controller.Size())
			}
		})
	}
}

func TestFailedHalves(t *testing.T) {
	t.Parallel()
	c := lanes.NewBatchSizer(10)
	for _, want := range []int{5, 2, 1, 1} {
		if c.Failed(); c.Size() != want {
			t.Errorf("size %d, want %d", c.Size(), want)
		}
	}
}

// BatchTime ends each transaction of a very slow handler after its first message.
func TestShrinksWhenOnlyOneMessageFits(t *testing.T) {
	t.Parallel()
	c := lanes.NewBatchSizer(50)
	if c.Committed(lanes.BatchSample{Taken: 50, Handlers: time.Millisecond}); c.Size() != 50 {
		t.Errorf("size %d after a batch of replays, want 50", c.Size())
	}
	for range 5 {
		c.Committed(lanes.BatchSample{Taken: c.Size(), Messages: 1, Handlers: time.Second, Overhead: time.Millisecond})
	}
	if c.Size() != 1 {
		t.Errorf("size %d, want 1", c.Size())
	}
}

// YieldAfter follows the usual time of a run, and ignores single slow or fast transactions.
func TestYieldAfter(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	c := lanes.NewBatchSizer(50)
	for _, step := range []struct {
		transactions int
		run, want    time.Duration
	}{
		{0, 0, 10 * ms}, {1, 30 * ms, 60 * ms}, {9, 30 * ms, 60 * ms}, {2, 0, 60 * ms}, {2, time.Second, 60 * ms},
		{9, time.Second, 200 * ms}, {5, ms, 10 * ms},
	} {
		for range step.transactions {
			c.Committed(lanes.BatchSample{Taken: 4, Messages: 4, Handlers: 4 * step.run})
		}
		if got := c.YieldAfter(); got != step.want {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}

// A stall makes the transactions of all workers yield at once, which is one signal and not eight.
func TestSimultaneousYieldsShrinkOnce(t *testing.T) {
	t.Parallel()
	c := lanes.NewBatchSizer(48)
	for range 8 {
		c.Committed(lanes.BatchSample{Limit: 48, Taken: 48, Messages: 10, Yielded: true})
	}
	if c.Size() != 42 {
		t.Errorf("size %d, want 42", c.Size())
	}
}
