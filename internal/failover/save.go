package failover

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
)

// This file has the periodic work of a Watch: it stores the checkpoints, which say how far the process and its Kafka
// partitions have got, and checks that the database server has not changed. The callers of this file's methods hold
// Watch.lock. The type Watch is declared in watch.go.

// renewAfter returns the age at which an idle process saves its checkpoint again, so that no other process deletes it
// as outdated. An old checkpoint would also make a loss seem to have begun so long ago that keys may have expired, see
// isLate.
func (w *Watch) renewAfter() time.Duration {
	if w.cfg.Retention > 0 {
		return min(driver.ProcessRetention/3, max(w.cfg.Retention/4, time.Minute))
	}
	return driver.ProcessRetention / 3
}

// isSuspended reports whether a partition delivers nothing until the Watch has compared it with its checkpoint.
// hasMoved reports whether a running partition's offset differs from its checkpoint.
func isSuspended(o checkpoint.Offset) bool { return o.Suspended }
func hasMoved(o checkpoint.Offset) bool    { return !o.Suspended && o.Acked != o.Stored }

// step does the work that is due at one tick of Run. It makes the first read of the database if that has not succeeded
// yet, saves or checks the checkpoints, and recovers from any change of the server. Once per process, it deletes old
// checkpoints and reports.
func (w *Watch) step(ctx context.Context) error {
	if !w.on.Load() {
		if err := w.turnOn(ctx); err != nil {
			return err
		}
	}
	if err := w.saveOrCheck(ctx); err != nil {
		return err
	}
	if err := w.followChange(ctx); err != nil {
		return err
	}
	if w.saved != 0 && !w.swept {
		w.swept = true
		w.cfg.Failed(w.cfg.Store.Sweep(ctx)) // The next process tries again.
	}
	return nil
}

// saveOrCheck reconciles if a partition is suspended. Otherwise, at the usual intervals, it saves the checkpoints if
// there is progress, or only checks the server.
func (w *Watch) saveOrCheck(ctx context.Context) error {
	offsets := w.sources.offsets()
	elapsed := time.Since(w.checkedAt.Add(-saveInterval / 4)) // The previous call ended after its tick.
	// w.saved is the process's checkpoint: the time of its last save. It is outdated by a later commit, or by its age.
	isOutdated := w.commits.latest() > w.saved || w.now()-w.saved > w.renewAfter().Microseconds()
	switch {
	case slices.ContainsFunc(offsets, isSuspended):
		return w.reconcile(ctx)
	case slices.ContainsFunc(offsets, hasMoved) && elapsed >= saveInterval:
		return w.save(ctx, nil)
	case time.Until(cadence.Next(w.checkedAt, checkInterval)) > saveInterval/4:
		return nil
	// SQLite cannot fail over, so it needs checkpoints only for partitions.
	case w.cfg.Embedded && len(offsets) == 0:
		return w.refreshReports(cadence.Periodic(ctx, checkInterval))
	case isOutdated:
		return w.save(ctx, nil)
	}
	return w.check(cadence.Periodic(ctx, checkInterval))
}

// check looks for a change of the server or a lost checkpoint, without writing a checkpoint.
func (w *Watch) check(ctx context.Context) error {
	state, err := w.cfg.Store.Read(ctx, []string{w.name})
	if err != nil {
		return err
	}
	if seemsChanged := !w.servers.accepts(state.Server) || state.Rows[w.name].Position < w.saved; seemsChanged {
		// A pooler may have sent the read to a standby, so ask the primary. If the primary does not answer, assume a
		// change.
		if confirmed, err := w.cfg.Store.ReadPrimary(ctx, []string{w.name}); err == nil {
			state = confirmed
		}
	}
	if !w.isUnchanged(state) {
		return nil
	}
	w.succeeded(ctx)
	return w.refreshReports(ctx)
}

// followChange reconciles if the server has changed: it rewinds the partitions to their checkpoints, and reports any
// loss.
func (w *Watch) followChange(ctx context.Context) error {
	if _, reconciled := w.servers.status(); reconciled || !w.on.Load() {
		return nil
	}
	return w.reconcile(ctx)
}

// flush saves the offsets before a source gives partitions up.
func (w *Watch) flush(ctx context.Context) error {
	if !w.on.Load() {
		return nil
	}
	if err := w.save(ctx, nil); err != nil {
		return err
	}
	return w.followChange(ctx)
}

// observe records a change if state is from another server, or lacks the process's last checkpoint.
func (w *Watch) observe(state driver.CheckpointState) {
	w.servers.see(state.Server)
	if state.Rows[w.name].Position < w.saved {
		w.servers.noteChange()
	}
}

// isUnchanged calls observe, and reports whether all changes are reconciled.
func (w *Watch) isUnchanged(state driver.CheckpointState) bool {
	w.observe(state)
	_, reconciled := w.servers.status()
	return reconciled
}

// startRows returns the rows to store when partitions start: the database's identity, the fact that the group has read
// the partition, and the topic's number of partitions.
func (w *Watch) startRows(resumed []checkpoint.Offset, state driver.CheckpointState) (rows []driver.CheckpointChange) {
	for _, o := range resumed {
		rows = append(rows,
			driver.CheckpointChange{Name: driver.IdentityPrefix + o.Name, Position: w.identitySum(), Reset: true},
			driver.CheckpointChange{Name: startedName(o.Source, o.Group), Reset: true},
			driver.CheckpointChange{Name: partitionsName(&o), Position: firstPartitions(&o, state)})
	}
	return rows
}

// save stores the process's checkpoint, the offsets that have moved, the offsets of the suspended partitions in
// resumed, and the rows in more. It stores nothing if the server has changed. The offsets are read before that check,
// so all commits that they cover were made before it.
func (w *Watch) save(ctx context.Context, resumed []checkpoint.Offset, more ...driver.CheckpointChange) error {
	now := max(w.now(), w.saved+1)
	offsets := slices.DeleteFunc(w.sources.offsets(), func(o checkpoint.Offset) bool { return !hasMoved(o) })
	offsets = append(offsets, resumed...)
	// Reset lets a change overwrite a row even with a lower position.
	changes := append([]driver.CheckpointChange{{Name: w.name, Position: now}}, more...)
	for _, o := range offsets {
		changes = append(changes, driver.CheckpointChange{Name: o.Name, Position: o.Acked, Reset: o.Stored == checkpoint.None})
		w.acked[o.Source] = lastAck{o.Name, o.Acked}
		w.reports.noteSkip(o.Name, o.Deleted)
	}
	// Store the reports first, because the new checkpoints overwrite the evidence of the loss.
	if err := w.saveReports(ctx); err != nil {
		return err
	}
	var allowed bool
	allow := func(state driver.CheckpointState) bool {
		allowed = w.isUnchanged(state)
		return allowed
	}
	if err := w.cfg.Store.Save(ctx, w.name, allow, changes); err != nil || !allowed {
		return err
	}
	w.saved = now
	w.firstSaved = cmp.Or(w.firstSaved, now)
	for _, o := range offsets {
		o.Saved(o.Acked)
	}
	w.reports.dropRead(offsets)
	w.succeeded(ctx)
	return w.refreshReports(ctx)
}
