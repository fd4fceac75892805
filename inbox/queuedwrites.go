package inbox

import (
	"cmp"
	"context"
	"errors"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file lets the store hold back a handler's last writes until COMMIT; see driver.WriteQueue. The handler's run then ends only
// with the response to those writes. The type transaction is declared in transaction.go.

// queuedWrites is the state of a run whose writes the store may hold back.
type queuedWrites struct {
	queue driver.WriteQueue // nil if it may not
	ended handleEnds        // the run's OnHandle hooks, while they wait for those writes
}

// allowQueue allows queued writes if the message is alone in its transaction. It excludes a repair, which may still park its
// message after the run.
func (tx *transaction) allowQueue(handlerCtx context.Context, handlerTx any) {
	if len(tx.tasks) == 1 && tx.tasks[0].repair == nil {
		tx.queued.queue = driver.AllowQueue(handlerCtx, handlerTx)
	}
}

// endRun tells the OnHandle hooks that the handler has returned. If the run has succeeded so far and has queued writes, the hooks
// wait for endQueuedRun. rolledBack is why the run has failed, or nil.
func (tx *transaction) endRun(ended handleEnds, rolledBack error) {
	if q := tx.queued.queue; rolledBack == nil && q != nil && q.HasQueued() {
		tx.queued.ended = ended
		return
	}
	ended.call(rolledBack)
}

// endQueuedRun takes the result of COMMIT, and ends a run with queued writes. It returns the transaction's error if one of those
// writes has failed, and otherwise nil.
func (tx *transaction) endQueuedRun(ctx context.Context, commitErr error) error {
	write, isOfWrite := errors.AsType[*driver.QueuedWriteError](commitErr)
	if !isOfWrite {
		tx.queued.ended.call(nil)
		return nil
	}
	run := handlerRun{err: write}
	if write.TimedOut() { // The deadline may be that of a caller of Process.
		run.cause = cmp.Or(context.Cause(ctx), ErrHandlerTimeout)
	}
	tx.queued.ended.call(run.errWithCause())
	return tx.queuedWriteFailed(run)
}

// queuedWriteFailed returns the transaction's error for a run whose queued write the database has rejected. That error counts as
// if the handler had returned it.
func (tx *transaction) queuedWriteFailed(run handlerRun) error {
	if tx.engine.policy.isDatabaseError(run.err) {
		return &txError{stage: stageHandler, err: run.err}
	}
	return tx.broken(tx.tasks, run, run.err)
}
