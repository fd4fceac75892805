package failover

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
)

// A process that has reports of lost commits reads the stored ones every checkInterval, to notice when an operator has
// dismissed them. Any other process reads them every reportInterval, to take over the reports of a process that has
// ended.
const reportInterval = time.Minute

// reports is the process's copy of the consumer's reports of lost commits. Only the holder of Watch.lock changes them,
// and it may read them without mu. It replaces the slices in a report instead of changing their elements.
type reports struct {
	mu      sync.Mutex
	saved   []driver.Loss
	unsaved []driver.Loss
	takenAt time.Time // see takeRefresh

	hasUnread     atomic.Bool    // a report has records to read again
	pendingChecks []pendingCheck // advice that is not yet in its report; any goroutine may add to it under mu

	readAt     time.Time
	rejectedAt time.Time // when the database last rejected a write of a report
}

// list returns copies of the reports that have not expired.
func (r *reports) list() []driver.Loss {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []driver.Loss
	for _, loss := range slices.Concat(r.saved, r.unsaved) {
		if time.Since(loss.Found) <= driver.LossRetention {
			loss.Sources = slices.Clone(loss.Sources)
			loss.Checks = slices.Clone(loss.Checks)
			loss.Unread = slices.Clone(loss.Unread)
			loss.Commands = slices.Clone(loss.Commands)
			all = append(all, loss)
		}
	}
	return all
}

func (r *reports) set(saved, unsaved []driver.Loss) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.saved = saved
	r.unsaved = unsaved
	r.hasUnread.Store(slices.ContainsFunc(slices.Concat(saved, unsaved), func(l driver.Loss) bool { return len(l.Unread) > 0 }))
}

func (r *reports) add(loss driver.Loss) { r.set(r.saved, append(r.unsaved, loss)) }

// markUnsaved makes all reports count as not stored, so that they are stored again.
func (r *reports) markUnsaved() { r.set(nil, r.list()) }

// takeRefresh reports whether the calling request should store and read the reports. It is for a process without a Run,
// which has no goroutine for that. It returns true once per checkInterval, and only while there are reports.
func (r *reports) takeRefresh() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	isDue := len(r.saved)+len(r.unsaved) > 0 && time.Since(r.takenAt) >= checkInterval
	if isDue {
		r.takenAt = time.Now()
	}
	return isDue
}

// saveReports stores the new reports. If the database rejects the write, they stay in memory and recovery continues.
func (w *Watch) saveReports(ctx context.Context) error {
	r := &w.reports
	w.addPendingChecks(ctx)
	for len(r.unsaved) > 0 && time.Since(r.rejectedAt) >= reportInterval {
		switch err := w.cfg.Store.SaveLoss(ctx, &r.unsaved[0]); {
		case w.isRejection(ctx, err):
			r.rejectedAt = time.Now()
			w.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: storing a report of lost commits failed: only this process shows it", slog.Any("error", err))
		case err != nil:
			return err
		default:
			r.set(append(r.saved, r.unsaved[0]), r.unsaved[1:])
		}
	}
	return nil
}

// refreshReports reads the stored reports if that is due. Call it only after a check that the server has not changed.
// Otherwise a report that the database has lost would look like one that an operator has dismissed.
func (w *Watch) refreshReports(ctx context.Context) error {
	due := cadence.Next(w.reports.readAt, reportInterval)
	read := w.cfg.Store.Losses
	if len(w.reports.saved) > 0 {
		due = w.reports.readAt.Add(checkInterval - saveInterval)
		read = w.cfg.Store.PrimaryLosses // A standby may not have them yet.
	}
	if time.Now().Before(due) {
		return nil
	}
	if err := w.saveReports(ctx); err != nil {
		return err
	}
	return w.readReports(ctx, read)
}

// readReports replaces the process's copy of the stored reports by the result of read. A report with unsaved changes
// stays as it is.
func (w *Watch) readReports(ctx context.Context, read func(ctx context.Context, consumer string) ([]driver.Loss, error)) error {
	r := &w.reports
	stored, err := read(ctx, w.cfg.Consumer)
	switch {
	case err == nil:
		isUnsaved := func(loss driver.Loss) bool {
			return slices.ContainsFunc(r.unsaved, func(other driver.Loss) bool { return other.ID == loss.ID })
		}
		r.set(slices.DeleteFunc(stored, isUnsaved), r.unsaved)
	case !w.isRejection(ctx, err): // A report that cannot be decoded must not stop the checkpoints.
		return err
	}
	r.readAt = time.Now()
	return nil
}
