package outbox_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/outbox"
)

var ordersPaused = driver.Pause{Destination: "orders", Reason: driver.PauseOperator, Note: "maintenance"}

func TestAPausedDestinationWaits(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, r *rig) {
		pauser, b, orders, mail := r.store.(driver.Pauser), r.newBox(nil), &topic{}, &topic{}
		noError(t, second(pauser.SavePause(t.Context(), ordersPaused, 0)))
		b.add(order("A", "1"))
		r.age("inbox_outbox")
		b.startAll(map[string]broker.Publisher{"orders": orders, "mail": mail})
		b.schedule(time.Now(), order("A", "2"))
		b.add(outbox.Message{Destination: "mail", Body: []byte("passes")})
		mail.want(t, "passes")
		eventually(t, "the count", func() bool { return b.Health().Outbox[1].Messages > 0 })
		h := b.Health()
		if w := h.Warnings(); !h.Ready() || h.Outbox[0].Pause != nil || h.Outbox[1].Pause.Note != "maintenance" || len(w) != 1 || !strings.Contains(w[0], "paused") {
			t.Errorf("health %+v, warnings %q", h, w)
		}
		if overdue := r.overdue(); overdue != nil || len(orders.all()) > 0 {
			t.Errorf("findings for %q; sent %q", overdue, orders.bodies())
		}
		noError(t, second(pauser.EndPause(t.Context(), ordersPaused)))
		orders.want(t, "1", "2")
	})
}

// endlessStore has a backlog that never ends, and a pause that the test sets.
type endlessStore struct {
	backlogStore
	driver.Pauser
	paused, failing atomic.Bool
	reads, others   atomic.Int64
}

func (s *endlessStore) Pauses(context.Context, bool) ([]driver.Pause, error) {
	if s.reads.Add(1); s.failing.Load() {
		return nil, errors.New("the read fails")
	} else if s.paused.Load() {
		return []driver.Pause{ordersPaused}, nil
	}
	return []driver.Pause{{Consumer: "orders", Reason: driver.PauseOperator}}, nil
}

func (*endlessStore) CheckOutbox(context.Context) error { return nil }

func (s *endlessStore) PollOutbox(_ context.Context, destinations []string, _ *retry.PollPacer) ([]string, error) {
	s.others.Add(1)
	return destinations, nil
}

func (s *endlessStore) ScanOutbox(_ context.Context, _ string, limit int, _ *retry.PollPacer) ([]driver.OutboxEntry, error) {
	s.others.Add(1)
	rows := make([]driver.OutboxEntry, limit)
	for i := range rows {
		rows[i].ID = int64(i + 1)
	}
	return rows, nil
}

func (*endlessStore) LeaseOutbox(_ context.Context, _ driver.OutboxLease, rows []driver.OutboxEntry) (driver.OutboxBatch, error) {
	batch := driver.OutboxBatch{Buckets: []int{0}}
	for _, row := range rows {
		batch.Rows = append(batch.Rows, driver.OutboxRecord{OutboxEntry: row})
	}
	return batch, nil
}

func (*endlessStore) SettleOutbox(context.Context, driver.OutboxLease, driver.OutboxResult) error {
	return nil
}

func TestTheTimingOfAPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, p := &endlessStore{}, &topic{before: func(context.Context, []*broker.Message) error {
			<-time.After(100 * time.Millisecond)
			return nil
		}}
		o, err := outbox.New(store, &outbox.Config{Logger: slog.New(slog.DiscardHandler)})
		noError(t, err)
		want := func(when string, sends bool) {
			t.Helper()
			<-time.After(4 * time.Second)
			sent, reads, others := len(p.all()), store.reads.Load(), store.others.Load()
			<-time.After(time.Second)
			if sends != (len(p.all()) > sent) {
				t.Fatalf("%s: %d messages in the fifth second", when, len(p.all())-sent)
			}
			for range 200 {
				noError(t, o.Add(t.Context(), 0, order("A", "")))
				<-time.After(100 * time.Millisecond)
			}
			if reads = store.reads.Load() - reads; !sends && (len(p.all()) > sent || store.others.Load() > others || reads > 25) {
				t.Fatalf("%s: %d messages, %d polls and scans, %d reads of the pauses", when, len(p.all())-sent, store.others.Load()-others, reads)
			}
		}
		store.failing.Store(true)
		defer background(t, func(ctx context.Context) error { return o.Run(ctx, map[string]broker.Publisher{"orders": p}) })()
		want("before the first read", false)
		store.failing.Store(false)
		p.await(t, 1)
		store.paused.Store(true)
		want("paused in a backlog", false)
		store.failing.Store(true)
		store.paused.Store(false)
		want("while reads fail", false)
		if h := o.Health(); !h.Ready() || h.Outbox[0].Pause == nil {
			t.Errorf("health %+v", h)
		}
		store.failing.Store(false)
		want("resumed", true)
	})
}
