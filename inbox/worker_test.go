package inbox_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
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

type sharded struct {
	*fakeStore
	on bool
}

func (s sharded) Sharded() bool { return s.on }

// On a sharded store a batch has one tenant, even if a lane mixes them. Lanes keep their order.
func TestShardedBatchHasOneTenant(t *testing.T) {
	t.Parallel()
	for _, on := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			var ids []string // lane-tenant-number
			for n := range 120 {
				ids = append(ids, fmt.Sprintf("lane%d-tenant%d-%03d", n%5, n/10%3, n))
			}
			r.publish(ids...)
			var most, mixed int
			lastOfLane := map[string]string{}
			handle := func(_ context.Context, tx *fakeTx, messages []*inbox.Message) error {
				most = max(most, len(messages))
				for _, m := range messages {
					if m.Tenant != messages[0].Tenant {
						mixed++
					}
					parts := strings.Split(m.MessageKey, "-")
					if parts[2] < lastOfLane[parts[0]] {
						t.Errorf("%s ran after %s", m.MessageKey, lastOfLane[parts[0]])
					}
					lastOfLane[parts[0]] = parts[2]
					if err := tx.Write(m.MessageKey); err != nil {
						return err
					}
				}
				return nil
			}
			r.startBulk(func(c *inbox.Config) (*inbox.Consumer[*fakeTx], error) {
				return inbox.NewBulk(sharded{r.store, on}, "billing", keyfunc.JSON("id"), handle, c)
			}, &inbox.Config{Workers: 1, Tenant: func(m *broker.Message) (string, error) { return strings.Split(string(m.Body), "-")[1], nil }})
			r.drain()
			if err := r.end(); err != nil {
				t.Error(err)
			}
			r.wantEffects(ids...)
			if on == (mixed > 0) || most < 10 {
				t.Errorf("sharded %v: %d messages shared a batch with another tenant; the largest batch had %d", on, mixed, most)
			}
		})
	}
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
