package inbox_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
)

// chainStore is a fakeStore whose transactions begin with the COMMIT of others, or where
// that fails each time.
type chainStore struct {
	*fakeStore
	fails  bool
	chains atomic.Int64
}

type chainBatch struct {
	*fakeBatch
	s *chainStore
}

func (s *chainStore) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[*fakeTx], error) {
	b, err := s.fakeStore.Begin(ctx, claims, o)
	if err != nil {
		return nil, err
	}
	return &chainBatch{b.(*fakeBatch), s}, nil
}

func (b *chainBatch) CommitAndBegin(ctx context.Context, o driver.BeginOptions, next func() []driver.Claim) (func(context.Context) driver.Batch[*fakeTx], error) {
	claims := next()
	if err := b.Commit(ctx); err != nil || len(claims) == 0 || b.s.fails {
		return nil, err
	}
	begun, err := b.s.Begin(ctx, claims, o)
	return func(context.Context) driver.Batch[*fakeTx] {
		if err != nil {
			return nil
		}
		b.s.chains.Add(1)
		return begun
	}, nil
}

// chain runs a consumer whose messages are handled one by one.
func (r *rig) chain(s *chainStore, h handler, hooks ...inbox.Hook) {
	r.t.Helper()
	s.fakeStore = r.store
	// The handler takes simulated time, so that the next message has been received before its COMMIT.
	slow := func(ctx context.Context, tx *fakeTx, m *inbox.Message) error {
		<-time.After(time.Millisecond)
		return h(ctx, tx, m)
	}
	r.startBulk(func(c *inbox.Config) (*inbox.Consumer[*fakeTx], error) {
		return inbox.New(s, "billing", keyfunc.JSON("id"), slow, c)
	}, &inbox.Config{Workers: 1, BatchSize: 1, Hooks: hooks})
}

// A message that was taken to begin with the COMMIT of another one, and could not, stays
// before those that came after it.
func TestChainKeepsTurns(t *testing.T) {
	t.Parallel()
	for name, fails := range map[string]bool{"begins": false, "fails": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, s := newRig(t), &chainStore{fails: fails}
				want := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
				r.publish(want...)
				r.chain(s, write)
				r.drain()
				if err := r.end(); err != nil {
					t.Error(err)
				}
				if got, _, _ := r.store.state(); !slices.Equal(got, want) {
					t.Errorf("handled in the order %v, want %v", got, want)
				}
				if n := s.chains.Load(); n > 0 == fails {
					t.Errorf("%d transactions began with the COMMIT of another one", n)
				}
			})
		})
	}
}

// slowOutcome is a hook that takes its time about one message.
type slowOutcome func()

func (h slowOutcome) OnOutcome(_ context.Context, e inbox.OutcomeEvent) {
	if e.MessageKey == "slow" {
		h()
	}
}

// A message whose transaction has begun, but not its handler, is given back at a stop.
func TestChainStops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, s := newRig(t), &chainStore{}
		r.publish("slow", "next")
		r.chain(s, write, slowOutcome(func() {
			r.stop()
			<-time.After(time.Second)
		}))
		if err := <-r.done; err != nil {
			t.Error(err)
		}
		r.wantEffects("slow")
		r.chain(&chainStore{}, write)
		r.drain()
		if err := r.end(); err != nil {
			t.Error(err)
		}
		r.wantEffects("slow", "next")
		if s.chains.Load() == 0 {
			t.Error("no transaction began with the COMMIT of another one")
		}
	})
}
