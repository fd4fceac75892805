package outbox_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
)

// reporting is a topic that reports on each message, as the adapters do. Until it is repaired, messages
// whose key starts with prefix get status, and their calls take delay.
type reporting struct {
	topic
	prefix   string
	status   adapter.Status
	delay    time.Duration
	repaired atomic.Bool
	calls    atomic.Int32
}

func (*reporting) RequestTimeout() time.Duration { return time.Minute }

func (p *reporting) Publish(ctx context.Context, messages ...*broker.Message) error {
	p.calls.Add(1)
	affected := func(m *broker.Message) bool { return !p.repaired.Load() && strings.HasPrefix(string(m.Key), p.prefix) }
	failed, err := adapter.PublishLoop{Publisher: p, RequestTimeout: p.RequestTimeout()}.Run(ctx, messages, func(ctx context.Context, a adapter.Attempt) {
		for _, i := range a.Left {
			m := messages[i]
			a.Results[i] = adapter.Result{Status: adapter.Confirmed}
			if affected(m) {
				a.Results[i] = adapter.Result{Status: p.status, Err: errDown}
			}
			if s := a.Results[i].Status; s == adapter.Confirmed || s == adapter.Unsure {
				_ = p.topic.Publish(ctx, m)
			}
		}
		if slices.ContainsFunc(messages, affected) && !retry.Sleep(ctx, p.delay) {
			a.Results.Set(a.Left, adapter.Result{Status: adapter.Unsure, Err: ctx.Err()})
		}
	})
	if err != nil {
		return &partialError{err, failed}
	}
	return nil
}

// inScaledTime runs a parallel subtest on SQLite, with the clock of testing/synctest.
func inScaledTime(t *testing.T, name string, test func(t *testing.T, r *rig)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) { test(t, sqlRig(t, openSQLite(t))) })
	})
}

// backlogAfter lets scaled time pass, and requires that many rows, of which none is refused.
func (r *rig) backlogAfter(d time.Duration, want int64) {
	r.t.Helper()
	<-time.After(d)
	all, err := r.store.CountOutbox(r.t.Context())
	noError(r.t, err)
	var got driver.OutboxBacklog
	if len(all) > 0 {
		got = all[0]
	}
	if got.Messages != want || got.Refused != 0 {
		r.t.Fatalf("after %v the backlog is %+v, want %d messages and no refusal", d, got, want)
	}
}

var temporaryStatuses = map[string]adapter.Status{"not sent": adapter.NotSent, "unsure": adapter.Unsure, "throttled": adapter.Throttled}

func TestATemporaryFailureDelaysOnlyItsLanes(t *testing.T) {
	t.Parallel()
	for name, status := range temporaryStatuses {
		inScaledTime(t, name, func(t *testing.T, r *rig) {
			b := r.newBox(nil)
			p := &reporting{prefix: "key-1", status: status}
			b.add(numbered(90, 30)...)
			b.start(p)
			r.backlogAfter(time.Second, 33)
			r.backlogAfter(10*time.Second, 33)
			b.add(order("new", "0"), order("key-1", "3"))
			r.backlogAfter(time.Second, 34)
			if d := b.Health().Outbox[0]; errors.Is(d.Err, errDown) == (status == adapter.Throttled) || p.calls.Load() > 20 {
				t.Errorf("health %+v after %d calls", d, p.calls.Load())
			}
			p.repaired.Store(true)
			r.backlogAfter(10*time.Second, 0)
			checkFirstInOrder(t, p.all(), 92)
			noError(t, b.Health().Outbox[0].Err)
		})
	}
}

func TestAReportedOutageBacksOff(t *testing.T) {
	t.Parallel()
	for name, status := range temporaryStatuses {
		inScaledTime(t, name, func(t *testing.T, r *rig) {
			b := r.newBox(&outbox.Config{BatchSize: 10})
			p := &reporting{status: status}
			b.add(numbered(60, 30)...)
			b.start(p)
			r.backlogAfter(30*time.Second, 60)
			if calls := p.calls.Load(); calls > 40 {
				t.Errorf("%d calls in 30 s", calls)
			}
			p.repaired.Store(true)
			r.backlogAfter(11*time.Second, 0)
			if duplicates := checkFirstInOrder(t, p.all(), 60); duplicates > 40 {
				t.Errorf("%d duplicates", duplicates)
			}
		})
	}
}

func TestDelayedLanesDoNotStarveOthers(t *testing.T) {
	t.Parallel()
	inScaledTime(t, "slow failures", func(_ *testing.T, r *rig) {
		b := r.newBox(nil)
		b.add(order("bad", "0"))
		b.start(&reporting{prefix: "bad", delay: 8 * time.Second})
		r.backlogAfter(15*time.Second, 1)
		b.add(numbered(20, 5)...)
		r.backlogAfter(9*time.Second, 1)
	})
	inScaledTime(t, "more rows than a scan lists", func(t *testing.T, r *rig) {
		testenv.FullOnly(t)
		b := r.newBox(nil)
		b.add(append(numbered(21_000, 3), order("healthy", "0"))...)
		b.start(&reporting{prefix: "key"})
		r.backlogAfter(time.Second, 21_000)
	})
}

func TestAMessageThatBreaksTheConnectionIsRefused(t *testing.T) {
	t.Parallel()
	inScaledTime(t, "alone", func(t *testing.T, r *rig) {
		b := r.newBox(nil)
		b.add(order("bad", "0"))
		b.start(&reporting{prefix: "bad", status: adapter.Unsure})
		r.backlogAfter(time.Second, 1)
		b.add(order("healthy", "0"))
		<-time.After(10 * time.Second)
		if rows := r.rows(); len(rows) != 1 || rows[0].Attempts == 0 {
			t.Errorf("rows %+v", rows)
		}
	})
}

func TestTheRelayWaitsAsLongAsItsPublisher(t *testing.T) {
	t.Parallel()
	for name, hidden := range map[string]bool{"direct": false, "behind a wrapper": true} {
		inScaledTime(t, name, func(t *testing.T, r *rig) {
			b := r.newBox(nil)
			p := &reporting{status: adapter.Confirmed, delay: 12 * time.Second}
			b.add(numbered(5, 5)...)
			want := 0
			wait := 13 * time.Second
			if hidden {
				testenv.FullOnly(t)
				wait = 80 * time.Second
				want = 5 // The relay learns the timeout from the first call.
				b.start(publisherFunc(p.Publish))
			} else {
				b.start(p)
			}
			r.backlogAfter(wait, 0)
			if duplicates := checkFirstInOrder(t, p.all(), 5); duplicates != want {
				t.Errorf("%d duplicates, want %d", duplicates, want)
			}
		})
	}
}

// The error of one part says nothing about the messages of the others.
func TestAWrapperThatSplitsACallLosesNothing(t *testing.T) {
	t.Parallel()
	inScaledTime(t, "pairs", func(t *testing.T, r *rig) {
		b := r.newBox(nil)
		p := &reporting{prefix: "key-3"}
		b.add(numbered(8, 8)...)
		b.start(publisherFunc(func(ctx context.Context, messages ...*broker.Message) error {
			defer p.repaired.Store(true)
			for pair := range slices.Chunk(messages, 2) {
				if err := p.Publish(ctx, pair...); err != nil {
					return err
				}
			}
			return nil
		}))
		r.backlogAfter(time.Second, 0)
		checkFirstInOrder(t, p.all(), 8)
	})
}

func TestAWrapperThatReordersOrFansOutLosesNothing(t *testing.T) {
	t.Parallel()
	inScaledTime(t, "reversed", func(t *testing.T, r *rig) {
		b := r.newBox(nil)
		p := &reporting{prefix: "key-3"}
		b.add(numbered(8, 8)...)
		b.start(publisherFunc(func(ctx context.Context, messages ...*broker.Message) error {
			defer p.repaired.Store(true)
			slices.Reverse(messages)
			return p.Publish(ctx, messages...)
		}))
		r.backlogAfter(time.Second, 0)
		checkFirstInOrder(t, p.all(), 8)
	})
	inScaledTime(t, "two publishers", func(t *testing.T, r *rig) {
		b := r.newBox(nil)
		first := &reporting{prefix: "key-3"}
		second := &reporting{prefix: "key-5"}
		b.add(numbered(8, 8)...)
		b.start(publisherFunc(func(ctx context.Context, messages ...*broker.Message) error {
			defer first.repaired.Store(true)
			defer second.repaired.Store(true)
			return errors.Join(first.Publish(ctx, messages...), second.Publish(ctx, messages...))
		}))
		r.backlogAfter(time.Second, 0)
		checkFirstInOrder(t, first.all(), 8)
		checkFirstInOrder(t, second.all(), 8)
	})
}

func TestAWrapperThatStopsAtTheFirstFailureLosesNothing(t *testing.T) {
	t.Parallel()
	for name, keepsContext := range map[string]bool{"with the relay's context": true, "with its own context": false} {
		inScaledTime(t, name, func(t *testing.T, r *rig) {
			b := r.newBox(nil)
			first := &reporting{prefix: "key-3"}
			second := &reporting{prefix: "key-5"}
			b.add(numbered(8, 8)...)
			b.start(publisherFunc(func(ctx context.Context, messages ...*broker.Message) error { //nolint:contextcheck // It may drop the context.
				if !keepsContext {
					ctx = t.Context()
				}
				if err := first.Publish(ctx, messages...); err != nil {
					return err
				}
				return second.Publish(ctx, messages...)
			}))
			r.backlogAfter(time.Millisecond, 2)
			checkFirstInOrder(t, second.all(), 6)
			if duplicates := checkFirstInOrder(t, first.all(), 7); keepsContext && duplicates > 0 {
				t.Errorf("%d duplicates", duplicates)
			}
			first.repaired.Store(true)
			second.repaired.Store(true)
			r.backlogAfter(time.Second, 0)
			checkFirstInOrder(t, first.all(), 8)
			checkFirstInOrder(t, second.all(), 8)
		})
	}
	// The publisher has confirmed an id, but for the other copy.
	inScaledTime(t, "two copies in changing order", func(t *testing.T, r *rig) {
		b := r.newBox(nil)
		p := &reporting{prefix: "key-3"}
		routes := []string{"/a", "/b"}
		b.add(numbered(8, 8)...)
		b.start(publisherFunc(func(ctx context.Context, messages ...*broker.Message) error {
			defer p.repaired.Store(true)
			slices.Reverse(routes)
			for _, route := range routes {
				var copies []*broker.Message
				for _, m := range messages {
					routed := *m
					routed.Key = []byte(string(m.Key) + route)
					copies = append(copies, &routed)
				}
				if err := p.Publish(ctx, copies...); err != nil {
					return err
				}
			}
			return nil
		}))
		r.backlogAfter(time.Second, 0)
		keys := map[string]bool{}
		for _, m := range p.all() {
			keys[string(m.Key)] = true
		}
		if len(keys) != 16 {
			t.Errorf("%d of 16 copies have arrived", len(keys))
		}
	})
}
