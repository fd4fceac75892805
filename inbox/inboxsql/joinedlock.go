package inboxsql

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

// A call on a JoinedDB waits until the transactions of other goroutines have ended. That order is possible on a pool too,
// whatever the SQL does.
//
// A transaction may itself wait for the call: certainly in the same goroutine, and probably if the session stays idle. The
// call then runs beside it, unless it uses a table that the transaction holds.
//
// For example, a handler begins a transaction T, updates accounts, and starts a goroutine that inserts into audit:
//
//   - If T commits 5 ms later, the insert has waited for it, and then runs.
//   - If T waits for the goroutine, the session is idle. After 200 ms the insert runs beside T.
//   - If the goroutine reads accounts instead, it would see T's uncommitted update, as it never could on a pool. It waits 2 s for T's end,
//     and then the run fails with errOverlap.

const (
	// maxIdleWait is how long the session may be idle while calls wait for the session's lock, summed over the run. It is the most
	// that a handler loses if its transactions wait for other goroutines, or for remote calls that could overlap.
	maxIdleWait = 200 * time.Millisecond
	// maxOverlapWait ends the wait of a call that cannot run beside the transaction.
	maxOverlapWait = 2 * time.Second
)

const remedyOverlap = "send it in that transaction, or after its end"

var errOverlap = errors.New("inboxsql: a statement on JoinedDB uses a table that another open transaction of the handler has changed or locked: " + remedyOverlap)

// waitError asks sendJoined to wait. The link cannot, because database/sql keeps the run's *sql.Tx locked meanwhile.
type waitError struct {
	holder  *innerTx
	limit   time.Duration
	refusal error // fails the run after limit; if it is nil, the call asks again
}

func (waitError) Error() string {
	return "inboxsql: the statement waits for another transaction on JoinedDB"
}

// sendJoined sends a statement of a JoinedDB.
func (r *run) sendJoined(ctx context.Context, call *joinedCall, send sender) error {
	ctx = context.WithValue(ctx, joinedKey{}, call)
	for {
		err := send(ctx, r.tx)
		wait, mustWait := errors.AsType[waitError](err)
		if !mustWait {
			return err
		}
		select {
		case <-wait.holder.ended:
			continue
		case <-ctx.Done():
		case <-time.After(wait.limit):
		}
		switch isCanceled := errors.Is(ctx.Err(), context.Canceled); {
		case isCanceled && wait.refusal == nil: // On a pool it would not have waited, so the cancellation comes too late.
			ctx = context.WithoutCancel(ctx)
			continue
		case isCanceled:
			return ctx.Err()
		case wait.refusal == nil && ctx.Err() == nil:
			continue
		}
		<-r.session.sem
		err = r.refuse(cmp.Or(wait.refusal, errTimedOut))
		r.session.unlock()
		return err
	}
}

// checkLock returns a waitError unless the call may run now.
func (r *run) checkLock(ctx context.Context, call *joinedCall, usage sqltext.Usage) error {
	r.inner.countIdleTime()
	patience := r.inner.patience(ctx)
	for _, t := range r.inner.stack {
		if t == call.owner || !t.isOpen() {
			continue
		}
		isNested := t.goroutine == call.goroutine.get()
		r.inner.isConcurrent = r.inner.isConcurrent || !isNested
		switch {
		case t.held.Hides(usage), t.isCanceled():
			return waitError{holder: t, limit: maxOverlapWait, refusal: overlapError(cmp.Or(usage.Function, t.held.Function))}
		case isNested: // It cannot need the transaction's locks, or it would hang on a pool.
		case patience > 0:
			t.isAwaited = true
			return waitError{holder: t, limit: patience}
		default:
			if err := t.checkIndirectUse(ctx, usage); err != nil {
				return err
			}
		}
	}
	return nil
}

func overlapError(function string) error {
	if function == "" {
		return errOverlap
	}
	return fmt.Errorf("inboxsql: a statement on JoinedDB runs beside another open transaction of the handler, and one of them calls "+
		"the function %q, which may use any table: %s", function, remedyOverlap)
}

// checkIndirectUse returns a waitError if a trigger, a view or a cascade could make a statement wait for the transaction's locks.
func (t *innerTx) checkIndirectUse(ctx context.Context, usage sqltext.Usage) error {
	if !usage.MayWrite() && !usage.Locks {
		return nil
	}
	used, err := t.run.reachedFrom(ctx, usage.Objects(), !usage.Reads)
	if err != nil {
		return err
	}
	conflicts := slices.ContainsFunc(used, t.held.LocksRowsOf)
	if usage.Locks && !conflicts {
		written, err := t.run.reachedFrom(ctx, t.held.Written(), false)
		if err != nil {
			return err
		}
		conflicts = slices.ContainsFunc(usage.Objects(), func(table string) bool { return slices.Contains(written, table) })
	}
	if !conflicts {
		return nil
	}
	return waitError{holder: t, limit: maxOverlapWait, refusal: fmt.Errorf("%w (a trigger, a view or a foreign key leads to that table)", errOverlap)}
}

// noteActivity follows each use of the connection.
func (in *innerTxs) noteActivity() {
	if len(in.stack) > 0 {
		in.idleSince = time.Now()
	}
}

// countIdleTime precedes a call's use of the connection.
func (in *innerTxs) countIdleTime() {
	if slices.ContainsFunc(in.stack, func(t *innerTx) bool { return t.isAwaited && t.isOpen() }) {
		in.idleWait += time.Since(in.idleSince)
	}
	in.noteActivity()
}

// patience returns how long a call may wait for the session's lock before it asks again. It leaves a call with a deadline time to run.
func (in *innerTxs) patience(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < 2*maxIdleWait {
		return 0
	}
	return maxIdleWait - in.idleWait
}

// isCanceled reports whether database/sql is about to roll the transaction back, in a goroutine of its own.
func (t *innerTx) isCanceled() bool { return t.isOpen() && primitives.IsClosed(t.canceled) }

// awaitCanceled lets those rollbacks finish after the handler has returned. The caller holds the lock, except after an error.
func (r *run) awaitCanceled(ctx context.Context) error {
	for _, t := range slices.Clone(r.inner.stack) {
		if !t.isCanceled() {
			continue
		}
		r.session.unlock()
		select {
		case <-t.ended:
		case <-ctx.Done():
		case <-time.After(maxOverlapWait):
		}
		if err := r.session.lock(ctx); err != nil {
			return err
		}
	}
	return nil
}

// goroutineID is the number of a goroutine, or empty until get has read it. database/sql calls its driver in the caller's
// goroutine, and nothing else tells a nested call from a concurrent one: both have the handler's context.
type goroutineID string

func (id *goroutineID) get() goroutineID {
	if *id == "" {
		trace := make([]byte, 32) // "goroutine 17 [running]:"
		number, _, _ := bytes.Cut(trace[len("goroutine "):runtime.Stack(trace, false)], []byte(" "))
		*id = goroutineID(number)
	}
	return *id
}
