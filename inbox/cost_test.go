package inbox_test

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/blankstore"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// freeStore takes every claim for new and does nothing, so that what is measured is the
// loop.
type freeStore struct{ blankstore.Store[int] }

func (*freeStore) Begin(_ context.Context, claims []driver.Claim, _ driver.BeginOptions) (driver.Batch[int], error) {
	b := make(freeBatch, len(claims))
	for i := range b {
		b[i].Outcome = inbox.FirstAttempt
	}
	return b, nil
}

type freeBatch []inbox.Entry

func (b freeBatch) Entries() []inbox.Entry                        { return b }
func (b freeBatch) Start(context.Context, int) (int, error)       { return 0, nil }
func (freeBatch) Finish(context.Context, int, bool, []byte) error { return nil }
func (freeBatch) Park(context.Context, int, driver.Parked) error  { return nil }
func (freeBatch) Commit(context.Context) error                    { return nil }
func (freeBatch) Abort()                                          {}
func (freeBatch) Sealed() bool                                    { return false }
func (freeBatch) RanJob(int, *broker.Message)                     {}
func (freeBatch) ContinuedWith(int, string)                       {}
func (freeBatch) TookBack(int, *driver.Rerun)                     {}
func (freeBatch) HandledWith(int, string)                         {}
func (freeBatch) Skipped(int, string)                             {}
func (freeBatch) Reopen(context.Context, int, driver.ReopenOptions) (driver.Reopened, error) {
	return driver.Reopened{}, driver.ErrLeftInPlan
}
func (freeBatch) TxUnused() bool                { return false }
func (freeBatch) NewFindings() []driver.Finding { return nil }

// shelf is a source of deliveries that were made before, of several partitions.
type shelf struct {
	left  []*broker.Delivery
	acked atomic.Int64
	all   int64
	done  chan struct{} // closed when all are acked
}

func newShelf(ctx context.Context, n int) *shelf {
	s := &shelf{all: int64(n), done: make(chan struct{})}
	const partitions = 8
	var assigned [partitions]context.Context
	for i := range assigned {
		var cancel context.CancelFunc
		assigned[i], cancel = context.WithCancel(ctx)
		context.AfterFunc(ctx, cancel)
	}
	for i := range n {
		m := &broker.Message{ID: "orders/" + strconv.Itoa(i), Source: "orders", Body: fmt.Appendf(nil, `{"id":"a-%d"}`, i), Position: broker.At(int64(i))}
		s.left = append(s.left, broker.NewDelivery(assigned[i%partitions], m, m.ID, s)) //nolint:contextcheck // It is of ctx.
	}
	return s
}

func (s *shelf) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	n := min(limit, len(s.left), 500)
	if n == 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	ds := s.left[:n]
	s.left = s.left[n:]
	return ds, nil
}

func (s *shelf) Close(context.Context) error { return nil }

func (s *shelf) Ack(context.Context, *broker.Delivery) error {
	if s.acked.Add(1) == s.all {
		close(s.done)
	}
	return nil
}

func (s *shelf) Nack(context.Context, *broker.Delivery, time.Duration) error { return nil }

// loopModes are how messages are handled together.
var loopModes = []struct {
	name string
	most float64 // allocations of the loop for a message
	size int
	open func(*inbox.Config) (*inbox.Consumer[int], error)
}{
	{"batch", 42, 50, func(cfg *inbox.Config) (*inbox.Consumer[int], error) {
		return inbox.New(&freeStore{}, "billing", keyfunc.JSON("id"), func(context.Context, int, *inbox.Message) error { return nil }, cfg)
	}},
	{"bulk", 9, 500, func(cfg *inbox.Config) (*inbox.Consumer[int], error) {
		return inbox.NewBulk(&freeStore{}, "billing", keyfunc.JSON("id"), func(context.Context, int, []*inbox.Message) error { return nil }, cfg)
	}},
}

// runLoop handles n messages and returns how often memory was allocated for one.
func runLoop(tb testing.TB, n, size int, open func(*inbox.Config) (*inbox.Consumer[int], error)) float64 {
	tb.Helper()
	c, err := open(&inbox.Config{BatchSize: size, BatchTime: -1, MaxInFlight: 16 * size, Workers: 8, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		tb.Fatal(err)
	}
	s := newShelf(tb.Context(), n)
	ctx, cancel := context.WithCancel(tb.Context())
	defer cancel()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx, s) }()
	<-s.done
	runtime.ReadMemStats(&after)
	cancel()
	if err := <-ended; err != nil {
		tb.Fatal(err)
	}
	return float64(after.Mallocs-before.Mallocs) / float64(n)
}

// What a message of a batch costs the loop, from its arrival to its ack.
func TestLoopAllocations(t *testing.T) { //nolint:paralleltest // it counts what others allocate
	testenv.SlowUnderRace(t) // The detector also adds a random number of allocations, because it empties sync.Pool.
	for _, mode := range loopModes {
		if per := runLoop(t, 20_000, mode.size, mode.open); per > mode.most {
			t.Errorf("%s: %.1f allocations a message, want at most %.0f", mode.name, per, mode.most)
		}
	}
}

func BenchmarkLoop(b *testing.B) {
	for _, mode := range loopModes {
		b.Run(mode.name, func(b *testing.B) {
			const n = 20_000
			b.ReportAllocs()
			for b.Loop() {
				runLoop(b, n, mode.size, mode.open)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/message")
		})
	}
}
