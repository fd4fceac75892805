package ackafter_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/outbox"
)

func TestAtSetsATimerForATime(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		app := r.newApp()
		job := app.Job("expiry", note, nil)
		r.commit(func(tx *sql.Tx) error {
			if err := job.At(r.Context(), tx, "", "zero", time.Time{}, "zero"); !errors.Is(err, outbox.ErrInvalid) || !inbox.IsPermanent(err) {
				r.Errorf("the zero time: %v", err)
			}
			return errors.Join(
				job.At(r.Context(), tx, "", "past", time.Now().Add(-time.Hour), "past"),
				job.At(r.Context(), tx, "", "moved", time.Now().Add(time.Hour), "replaced"),
				job.At(r.Context(), tx, "", "moved", time.Now(), "moved"),
				job.At(r.Context(), tx, "", "later", time.Now().Add(time.Hour), "later"))
		})
		r.start(app)
		r.eventually("the due timers", func() bool { return r.count("bookings") == 2 })
		r.wantCanceled(job, "", "later", true)
		r.awaitJobs()
		r.wantBookings("/moved /past")
	})
}

// The transactions have the server's isolation level, which on MySQL locks gaps. If Cancel locked one, most of them would deadlock.
// A few still can: InnoDB locks the next entry of a unique index when it inserts an id that was deleted shortly before.
func TestCancelAndAfterRarelyDeadlock(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		job := r.newApp().Job("expiry", note, nil)
		const callers, rounds = 8, 12
		cancelAndSet := func(canceled, id string, wantFound bool) error {
			tx := must(r.db.BeginTx(r.Context(), nil))
			defer func() { _ = tx.Rollback() }()
			found, err := job.Cancel(r.Context(), tx, "", canceled)
			if err != nil {
				return err
			}
			if found != wantFound {
				r.Errorf("Cancel of %q returned %v", canceled, found)
			}
			if err := job.After(r.Context(), tx, "", id, time.Hour, ""); err != nil {
				return err
			}
			return tx.Commit()
		}
		var deadlocks atomic.Int64
		var running sync.WaitGroup
		for caller := range callers {
			running.Go(func() {
				for round := range rounds {
					// The canceled timer is missing, missing under the id that is then set, or stored under that id.
					id := fmt.Sprint(round/3, "-", round%3%2, "-", caller)
					canceled := []string{"other" + id, id, id}[round%3]
					err := cancelAndSet(canceled, id, round%3 == 2)
					for ; sqlstate.Equivalent(err) == "40P01"; deadlocks.Add(1) {
						err = cancelAndSet(canceled, id, round%3 == 2)
					}
					if err != nil {
						r.Error(err)
					}
				}
			})
		}
		running.Wait()
		if n := deadlocks.Load(); n > callers*rounds/8 {
			r.Errorf("%d deadlocks in %d transactions", n, callers*rounds)
		}
		if n := r.count("inbox_scheduled"); n != callers*rounds*2/3 {
			r.Errorf("%d timers are left", n)
		}
	})
}

// onEachServer leaves out SQLite, whose transactions do not overlap.
func onEachServer(t *testing.T, test func(*rig)) {
	t.Helper()
	onEachDatabase(t, func(r *rig) {
		if !r.store.SingleWriter() {
			test(r)
		}
	})
}

// beginWithSnapshot begins a transaction that has already read the timers.
func (r *rig) beginWithSnapshot() *sql.Tx {
	tx := must(r.db.BeginTx(r.Context(), nil))
	must(0, tx.QueryRowContext(r.Context(), `select count(*) from inbox_scheduled`).Scan(new(int)))
	return tx
}

func TestATransactionSeesATimerThatIsNewerThanItsSnapshot(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(r *rig) {
		app := r.newApp()
		job := app.Job("expiry", note, nil)
		tx := r.beginWithSnapshot()
		r.after(job, "", "canceled", time.Hour, "canceled")
		r.after(job, "", "replaced", time.Hour, "replaced")
		r.after(job, "", "due", 0, "due")
		r.after(job, "", "kept", 0, "kept")
		if !must(job.Cancel(r.Context(), tx, "", "canceled")) || must(job.Cancel(r.Context(), tx, "", "kept")) {
			r.Error("Cancel has missed a timer, or has deleted one that was due")
		}
		must(0, errors.Join(job.After(r.Context(), tx, "", "replaced", 0, "new"), job.After(r.Context(), tx, "", "due", 0, "next"), tx.Commit()))
		r.start(app)
		r.awaitJobs()
		r.wantBookings("/due /kept /new /next")
	})
}

// On MySQL, a look-up in the unique index stops at the snapshot's deleted timer, and misses the transaction's own row with that id.
func TestATransactionIgnoresATimerThatIsGoneSinceItsSnapshot(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(r *rig) {
		app := r.newApp()
		job := app.Job("expiry", note, nil)
		r.after(job, "", "gone", time.Hour, "gone")
		r.after(job, "", "set again", time.Hour, "first")
		tx := r.beginWithSnapshot()
		defer func() { _ = tx.Rollback() }()
		r.wantCanceled(job, "", "gone", true)
		r.wantCanceled(job, "", "set again", true)
		r.after(job, "", "set again", time.Hour, "second")
		if must(job.Cancel(r.Context(), tx, "", "gone")) {
			r.Error("Cancel has found a timer that is gone")
		}
		ctx, cancel := context.WithTimeout(r.Context(), 20*time.Second)
		defer cancel()
		if err := errors.Join(job.After(ctx, tx, "", "set again", 0, "third"), tx.Commit()); err != nil {
			r.Fatal(err)
		}
		if n := r.count("inbox_scheduled"); n != 1 {
			r.Errorf("%d timers are stored, want 1", n)
		}
		r.start(app)
		r.awaitJobs()
		r.wantBookings("/third")
	})
}

func TestAnUncommittedDueTimerIsNotReplaced(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(r *rig) {
		app := r.newApp()
		job := app.Job("expiry", note, nil)
		first := must(r.db.BeginTx(r.Context(), nil))
		must(0, job.After(r.Context(), first, "", "A1", 0, "due"))
		var second sync.WaitGroup
		second.Go(func() { r.after(job, "", "A1", time.Hour, "later") })
		r.eventually("the wait of the second transaction", r.anInsertWaits)
		must(0, first.Commit())
		second.Wait()
		r.makeTimersDue()
		r.start(app)
		r.awaitJobs()
		r.wantBookings("/due /later")
	})
}

// anInsertWaits reports whether a session is blocked while it adds a timer to the rig's tables.
func (r *rig) anInsertWaits() bool {
	var n int
	const onPostgres = `select count(*) from pg_locks as l join pg_stat_activity using (pid)
where l.relation = 'inbox_scheduled'::regclass and wait_event = 'transactionid'`
	if r.db.QueryRowContext(r.Context(), onPostgres).Scan(&n) == nil {
		return n > 0
	}
	return r.count(`information_schema.processlist where db = database() and info like 'insert into inbox_scheduled%'`) > 0
}
