package lanehold

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/job"
)

const (
	// idleInterval is the time between two searches for held rows.
	idleInterval = time.Second
	// While rows are held, the time between two rounds is heldInterval. For busyTime after a new row it is
	// busyInterval, because a replay stores its next rows only when the last ones have run.
	heldInterval = 250 * time.Millisecond
	busyInterval = 50 * time.Millisecond
	busyTime     = 2 * time.Second
	// perInstance times the number of instances is a lower limit for the time between two rounds, since each round
	// reads the reports of all instances.
	perInstance = 10 * time.Millisecond

	// patience is the Releaser.Patience of a Watcher. It gives a working instance enough time to find a row and to
	// report.
	patience = 2 * idleInterval
)

// Watcher lets a Run look for held rows between its heartbeats, and release them. A held row is a parked row that is
// delayed until no earlier handler of its lane can be running. A Watcher must not be used concurrently.
type Watcher struct {
	env       job.Env
	releaser  Releaser
	onRelease func()
	lastNew   time.Time
	instances int
	failures  job.FailureLog
}

// NewWatcher returns a Watcher. report is Releaser.Report. onRelease is called when rows have become due.
func NewWatcher(env job.Env, store driver.LaneHolds, report func(ctx context.Context, now time.Time) error, onRelease func()) *Watcher {
	return &Watcher{
		env: env, onRelease: onRelease,
		releaser: Releaser{Store: store, Consumer: env.Consumer, Patience: patience, Report: report},
		failures: job.FailureLog{Failed: "inbox: releasing retried messages failed", Recovered: "inbox: releasing retried messages works again"},
	}
}

// Step makes one round, and returns the time until the next.
func (w *Watcher) Step(ctx context.Context) time.Duration {
	if w.env.DatabaseIsDown() {
		return cadence.Until(idleInterval)
	}
	callCtx, cancel := context.WithTimeout(ctx, job.StatementTimeout)
	defer cancel()
	if len(w.releaser.seen) == 0 && time.Since(w.lastNew) >= busyTime {
		callCtx = cadence.Periodic(callCtx, idleInterval)
	}
	round, err := w.releaser.Release(callCtx)
	if err != nil {
		if len(w.releaser.seen) > 0 { // Otherwise no row is known to wait, and the retry poller logs failures of the database.
			w.failures.Note(ctx, w.env, err)
		}
		return cadence.Until(idleInterval)
	}
	w.failures.Note(ctx, w.env, nil)
	if round.Gone {
		w.onRelease()
	}
	if round.New {
		w.lastNew = time.Now()
		w.instances = round.Instances
	}
	interval := idleInterval
	switch {
	case time.Since(w.lastNew) < busyTime:
		interval = busyInterval
	case len(round.Held) > 0:
		interval = heldInterval
	}
	interval = min(max(interval, time.Duration(w.instances)*perInstance), idleInterval)
	if interval == idleInterval {
		interval = cadence.Until(idleInterval)
	}
	return max(interval, w.releaser.pacer.Rest(ctx))
}
