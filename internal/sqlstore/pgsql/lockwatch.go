package pgsql

import (
	"time"

	"github.com/ackafter/ackafter/internal/sqlstate"
)

// LockWatch decides whether a handler's run has to yield, see driver.BeginOptions.YieldAfter.
//
// SQL can catch a lock timeout, and the server then reports success. But a statement that was timed out
// took at least the timeout, so the client's clock shows it. The zero LockWatch never yields. It is not
// safe for concurrent use.
type LockWatch struct {
	limit  time.Duration
	sent   time.Time // of the statement in progress
	yields bool
}

// WatchLocks returns the LockWatch for a run whose lock_timeout is limit. Zero: it has none.
func WatchLocks(limit time.Duration) LockWatch {
	if limit > 0 {
		limit = max(limit.Truncate(time.Millisecond), time.Millisecond) // as the server gets it
	}
	return LockWatch{limit: limit}
}

// Sending precedes a statement. It does nothing while an earlier one is in progress.
func (w *LockWatch) Sending() {
	if w.limit > 0 && w.sent.IsZero() {
		w.sent = time.Now()
	}
}

// Received follows a response. complete says that no statement is in progress any more.
func (w *LockWatch) Received(err error, complete bool) {
	if w.sent.IsZero() {
		return
	}
	w.yields = w.yields || time.Since(w.sent) >= w.limit || sqlstate.Of(err) == sqlstate.LockNotAvailable // NOWAIT raises it at once.
	if complete {
		w.sent = time.Time{}
	}
}

// Yields reports whether a statement may have been timed out.
func (w *LockWatch) Yields() bool { return w.yields }
