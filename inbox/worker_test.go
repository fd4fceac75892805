package inbox_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

type singleWriter struct{ *fakeStore }

func (singleWriter) SingleWriter() bool { return true }

func numbered(prefix string, n int) []string {
	ids := make([]string, n)
	for i := range ids {
		ids[i] = fmt.Sprint(prefix, i)
	}
	return ids
}

// runSized handles what was published with one worker, and returns the most messages and
// the most handler runs that a transaction had.
func (r *rig) runSized(store inbox.Store[*fakeTx], batchSize int, h handler) (messages, runs int) {
	r.t.Helper()
	r.startBulk(func(c *inbox.Config) (*inbox.Consumer[*fakeTx], error) {
		c.BatchSize = batchSize
		return inbox.New(store, "billing", keyfunc.JSON("id"), h, c)
	}, &inbox.Config{Workers: 1, MaxInFlightBytes: -1})
	r.drain()
	if err := r.end(); err != nil {
		r.t.Error(err)
	}
	for _, e := range r.seen.batches {
		messages, runs = max(messages, e.Size), max(runs, e.Claimed)
	}
	return messages, runs
}

func TestSingleWriterBatchesByDefault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.publish(numbered("k", 100)...)
		if _, runs := r.runSized(singleWriter{r.store}, 0, write); runs != 50 {
			t.Errorf("up to %d handler runs in a transaction, want 50", runs)
		}
	})
}

// By default replays share a transaction, and new messages among them do not.
func TestReplaysAreLookedUpTogether(t *testing.T) {
	t.Parallel()
	for batchSize, want := range map[int]int{0: 200, 1: 1} {
		synctest.Test(t, func(t *testing.T) {
			r, old, fresh := newRig(t), numbered("old", 500), numbered("new", 20)
			r.publish(old...)
			r.runSized(r.store, batchSize, write)
			r.publish(slices.Concat(old[:400], fresh, old[400:])...)
			if messages, runs := r.runSized(r.store, batchSize, write); messages != want || runs != 1 {
				t.Errorf("BatchSize %d: up to %d messages and %d handler runs in a transaction, want %d and 1", batchSize, messages, runs, want)
			}
			if got, _, _ := r.store.state(); !slices.Equal(got, append(old, fresh...)) || r.seen.count(inbox.Replay) != len(old) {
				t.Errorf("%d replays, effects %v", r.seen.count(inbox.Replay), got)
			}
		})
	}
}

func TestSlowHandlerEndsBatching(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, ids := newRig(t), numbered("k", 200)
		r.publish(ids...)
		r.runSized(r.store, 50, func(ctx context.Context, tx *fakeTx, m *inbox.Message) error {
			<-time.After(10 * time.Millisecond)
			return write(ctx, tx, m)
		})
		r.wantEffects(ids...)
		if first, later := r.seen.batches[0], r.seen.batches[10]; first.Limit != 50 || later.Limit != 1 || later.Size != 1 {
			t.Errorf("the first transaction is %+v and a later one %+v, want limits of 50 and 1", first, later)
		}
	})
}
