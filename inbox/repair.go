package inbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/loop/job"
	"github.com/ackafter/ackafter/internal/loop/txn"
)

// This file runs the messages of a repair. In a repair, messages that a wrong handler has handled run again with the
// fixed handler, at an operator's request. The repair's plan lists their keys, and the messages arrive as rows of the
// parked table; see package intake.
//
// Each such row gets a transaction of its own. That transaction reopens the stored key, so that it counts as newly
// claimed, and runs the handler. If the handler fails, the whole transaction is rolled back. A row that does not
// succeed is discarded, and its key stays in the plan, so that the operator can try again.
//
// The type transaction is declared in transaction.go.

// beginRerun prepares a handler run that belongs to a repair, and does nothing for any other run. It gives m the
// fingerprint of the first run, from which outbox ids derive, and tells the outbox through run what the handler may
// send again. It must be called after Txn.Start, which finds out whether a repair has restarted a pipeline.
func (tx *transaction) beginRerun(t *task, m *Message, run *handling.Run) {
	var reopened *driver.Reopened
	if t.repair != nil {
		reopened = &t.repair.Reopened
	} else if restarted := tx.db.Entries()[t.index].Rerun; restarted != nil {
		reopened = &driver.Reopened{Rerun: *restarted}
	} else {
		return
	}
	m.repair = t.repair
	m.fingerprint = reopened.Fingerprint
	rerun := &handling.Rerun{
		WasUndone: reopened.WasUndone, WasSkipped: reopened.WasSkipped, MessageKey: reopened.MessageKey,
		Scheduled: reopened.Scheduled, Restores: reopened.Canceled,
	}
	// Resend is the operator's choice of destinations. If the first run has sent nothing, the handler sends as usual.
	if resend := reopened.Resend; resend != nil {
		if resend.SentNothing {
			return
		}
		rerun.Resend = resend.Destinations
		rerun.HasList = true
	}
	run.SetRerun(rerun)
	t.repair.limitBy(rerun)
}

// handleRepair reopens the key of a repair's message, which is alone in tx, and runs it again.
func (tx *transaction) handleRepair(ctx context.Context, t *task) error {
	e := tx.engine.keys.entryOf(t, tx.db.Entries())
	switch {
	// The message's parked row was deleted, or its lease is lost.
	case e.Gone || tx.db.Entries()[t.index].Gone:
		return tx.carryOut(ctx, dropLostRow, t, e)
	// An earlier attempt has failed and was rolled back. This transaction only stores that failure.
	case t.retry.mustPark != nil:
		return tx.park(ctx, t, t.retry.mustPark)
	case !tx.admit(t):
		return nil
	}
	reopenCtx, cancel := context.WithTimeout(ctx, job.StatementTimeout)
	defer cancel()
	reopened, err := tx.db.Reopen(reopenCtx, e.index, driver.ReopenOptions{TakeBacks: takeBacks.list(), ForPipeline: tx.engine.leases})
	switch {
	// An earlier message of its lane is parked.
	case errors.Is(err, driver.ErrRepairHeld):
		return tx.carryOut(ctx, waitForEarlierRow, t, e)
	// The key cannot be repaired now. For a repair, park discards the row instead of making a dead letter.
	case errors.Is(err, driver.ErrLeftInPlan):
		return tx.park(ctx, t, deadLetter(ReasonPermanent, err))
	case err != nil:
		return &txError{stage: stageHandler, err: fmt.Errorf("reopen the key for a repair: %w", err)}
	}
	tx.event.Claimed++
	t.beginRepair(&repairRun{Reopened: reopened, onlyTakesBack: tx.engine.leases})
	defer t.endRepair()
	// Only a pipeline leases its keys.
	if tx.engine.leases {
		return tx.restartPipeline(ctx, t)
	}
	return tx.handleReopened(ctx, t)
}

// handleReopened runs the handler, and marks the transaction for a rollback unless the handler succeeds.
func (tx *transaction) handleReopened(ctx context.Context, t *task) error {
	err := tx.handle(ctx, tx.tasks)
	tx.isGivenUp = t.result.kind != resultDone
	return err
}

// restartPipeline repairs a message of a pipeline, whose steps need transactions of their own. In this transaction it
// runs only the take-back, which is the user's function that reverts the wrong writes. It then parks the message under
// its own key, so that the pipeline runs like any other parked message.
func (tx *transaction) restartPipeline(ctx context.Context, t *task) (err error) {
	if t.repair.TakeBack != "" {
		if err := tx.handleReopened(ctx, t); err != nil || tx.isGivenUp {
			return err
		}
		stored := t.repair.Rerun
		if stored.Canceled = t.repair.rerun.Canceled(); len(stored.Canceled) > 0 {
			tx.db.Notes().TookBack(t.index, &stored)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, job.StatementTimeout)
	defer cancel()
	if t.repair.TakeBack == "" {
		_, err = tx.db.Finish(ctx, t.index, driver.RunSucceeded, nil)
	}
	if err == nil {
		row := t.parkedRow(&parkRequest{state: driver.ParkedRetry, reason: ReasonStored})
		row.Error = t.replayID().Encode(string(ReasonStored))
		row.Attempts = 0
		row.KeepsClaim = true
		var proof txn.Proof
		proof, err = tx.db.Park(ctx, t.message, t.index, row)
		t.prove(proof)
	}
	if err != nil {
		return &txError{stage: stageHandler, err: fmt.Errorf("park the repaired message: %w", err)}
	}
	t.finish(result{outcome: WasParked, reason: ReasonStored})
	return nil
}

// leaveInPlan discards the row of a repair's message that has failed permanently, so that its key stays in the plan.
// The ackafter command reads the cause from the row.
func (tx *transaction) leaveInPlan(ctx context.Context, t *task, row driver.Parked) (txn.Proof, error) {
	row.State = driver.ParkedDiscarded
	_, err := tx.db.Park(ctx, t.message, t.index, row)
	return tx.db.LeftInPlan(t.message, &t.claim), err
}
