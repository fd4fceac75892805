package plans_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/pipeline"
)

// This file has the workload's periodic statements. TestWorkloadHasEveryPeriodicQuery checks that none is missing.

const (
	patience = 2 * time.Minute
	century  = 100 * 365 * 24 * time.Hour
)

var quiet = slog.New(slog.DiscardHandler)

// pollIdle sends the polls that find nothing, beside the backlog of another consumer and destination.
func (w *workload[Tx]) pollIdle() {
	ctx := w.Context()
	for _, o := range []driver.Order{{}, order} {
		_, err := w.store.Lease(ctx, driver.LeaseRequest{Consumer: "idle", Limit: 20, For: time.Hour, Order: o})
		w.called(err)
	}
	_, err := w.store.LeaseCopies(ctx, driver.CopyRequest{Consumer: "idle", Limit: 20, For: time.Hour})
	w.called(err)
	_, err = w.store.PollScheduled(ctx, []string{"idle"}, nil)
	w.called(err)
	_, err = w.store.PollOutbox(ctx, []string{"idle"}, nil)
	w.called(err)
	_, err = w.store.ScanOutbox(ctx, "idle", 10_000, nil)
	w.called(err)
	_, err = w.store.CountParked(ctx, "idle", 10_000)
	w.called(err)
	_, err = w.store.CountScheduled(ctx, 10)
	w.called(err)
	_, err = w.store.Pauses(ctx, false)
	w.called(err)
}

// pollShared sends the searches that the parts of a process share, for a consumer with rows and for one without.
func (w *workload[Tx]) pollShared() {
	ctx := cadence.Periodic(w.Context(), time.Millisecond)
	for _, name := range []string{"idle", consumer} {
		_, err := w.store.LaneHolds().Held(ctx, name, nil)
		w.called(err)
		_, err = w.store.PurgeDiscarded(ctx, name, century, 10)
		w.called(err)
	}
	_, err := w.store.LeaseCopies(ctx, driver.CopyRequest{Consumer: "idle", Limit: 20, For: time.Hour})
	w.called(err)
}

// countBacklog has to read every row, see isKnownLimit.
func (w *workload[Tx]) countBacklog() {
	_, err := w.store.CountOutbox(w.Context())
	w.called(err)
}

// cleanUp sends the purges, and the heartbeats that delete old rows.
func (w *workload[Tx]) cleanUp() {
	ctx := w.Context()
	expiring := w.newClaims(2)
	for i := range expiring {
		expiring[i].Retention = time.Microsecond
	}
	w.transact(expiring, inRun, w.succeed)
	_, err := w.store.CatchUp(ctx, consumer, time.Now().Add(time.Hour)) // Otherwise the workload's Run would keep the keys.
	w.called(err)
	_, err = w.store.AddReading(ctx, consumer, time.Now().Add(-time.Minute), time.Now(), time.Hour)
	w.called(err)
	for left := true; left; {
		step, err := w.store.Purge(ctx, driver.PurgeRequest{Limit: 10})
		w.called(err)
		left = step.Left
	}
	_, err = w.store.PurgeDead(ctx, consumer, century, true, 10)
	w.called(err)
	w.park(w.newClaims(1), driver.ParkedDead)
	_, err = w.store.PurgeDiscarded(ctx, consumer, century, 10)
	w.called(err)
	_, err = w.store.PurgeDead(ctx, consumer, 0, false, 1)
	w.called(err)

	_, err = w.store.Beat(ctx, consumer, driver.RunRecord{ID: "run"})
	w.called(err)
	w.called(w.store.SaveInstances(ctx, []driver.Instance{{Destination: destination, ID: "relay"}}, true))
	_, err = w.store.Instances(ctx, "")
	w.called(err)
}

// runUntilReleased runs a consumer until it has released a held row, for the statements that no exported method of a store
// sends. It is a pipeline, because only those hold rows on SQLite.
func (w *workload[Tx]) runUntilReleased(d *database) {
	key := "'" + w.newClaims(1)[0].MessageKey + "'"
	d.exec(w.T, d.words.Replace("insert into inbox_parked (consumer, message_key, reason, parked_at, updated_at, lane, state, next_attempt_at, lease_until) "+
		"values ('billing', "+key+", '', HELD, HELD, cast("+key+" as BYTES), 'retry', HELD, FUTURE)"))
	cfg := &inbox.Config{Logger: quiet, Parking: inbox.Parking{Poll: -1}, Purge: inbox.Purge{Every: -1}, Retry: inbox.Retry{MaxCrashes: -1}}
	c, err := pipeline.New[Tx](w.store, consumer, keyfunc.JSON("id"), func(context.Context, *pipeline.Run[Tx], *inbox.Message) error { return nil }, &pipeline.Config{Inbox: cfg})
	must(w, err)
	stop := background(w.T, func(ctx context.Context) error { return c.Run(ctx, memory.New("orders", nil).Source()) })
	kit.Eventually(w, patience, "the held row is released", func() bool {
		var held int
		must(w, d.admin.QueryRowContext(w.Context(), "select count(lease_until) from inbox_parked where message_key = "+key).Scan(&held))
		return held == 0
	})
	stop()
	d.exec(w.T, "delete from inbox_parked where message_key = "+key)
	w.check()
}

func background(t *testing.T, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run = %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}
