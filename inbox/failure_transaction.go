package inbox

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/job"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// stage says how far a failed transaction got.
type stage int

const (
	stageBegin stage = iota
	stageHandler
	stageCommit
)

// txError is the failure of a whole transaction: it was rolled back, or its outcome is unknown. Only
// the results of the culprits count.
type txError struct {
	stage    stage
	culprits []*task // the messages whose handler caused the failure
	timedOut bool    // the database did not respond in time
	// shortWait is set if the claim timed out after a wait shorter than Config.LockTimeout.
	shortWait time.Duration
	err       error
}

func (e *txError) Error() string { return e.err.Error() }
func (e *txError) Unwrap() error { return e.err }

// failed decides when the messages of a failed transaction run again. It reports whether the server has rejected the
// worker's connection.
func (r *runner[Tx]) failed(tx *transaction[Tx], err *txError) (connectionRejected bool) {
	switch {
	case err.stage == stageBegin && errors.Is(err, connbudget.ErrBusy): // The worker keeps its place in the queue.
		keepInFront(tx.items)
	case err.stage == stageBegin && r.consumer.gate.AtConnectionLimit(err):
		keepInFront(tx.items)
		return true
	case len(tx.items) == 1:
		r.singleFailed(tx.items[0], err)
	default:
		r.batchFailed(tx.items, err)
	}
	return false
}

// keepInFront leaves messages that got no connection to the next free worker.
func keepInFront(items []*item) {
	for _, it := range items {
		it.Keep = true
		it.Alone = len(items) == 1
		it.Front = true
	}
}

// batchFailed runs the messages of a failed batch one by one, unless the database is down.
func (r *runner[Tx]) batchFailed(items []*item, err *txError) {
	if stopped := r.workCtx.Err() != nil; stopped || r.databaseIsDown(err) {
		for _, it := range items {
			it.Keep = true
		}
		if !stopped {
			r.consumer.gate.DatabaseFailed(err)
		}
		return
	}
	r.batchSize.Failed()
	r.log.LogAttrs(r.workCtx, slog.LevelInfo, "inbox: a batch failed as a whole; its messages run one by one",
		slog.Int("messages", len(items)), slog.Any("error", err))
	var culprits []*item
	for _, it := range items {
		if err.blamesHandlerOf(it.Value) {
			r.culpritFailed(it)
			culprits = append(culprits, it)
		}
	}
	r.runOneByOne(items, culprits, errors.Is(err, ErrInFlight))
}

// databaseIsDown reports whether an outage explains a failed transaction. A handler that timed out
// may have been waiting for a database that hangs, so that case needs a probe.
func (r *runner[Tx]) databaseIsDown(err *txError) bool {
	if err.stage == stageBegin {
		return err.timedOut || r.consumer.store.Classify(err) == driver.ClassUnavailable
	}
	timedOut := func(t *task) bool { return errors.Is(t.result.err, ErrHandlerTimeout) || isContextError(t.result.err) }
	return slices.ContainsFunc(err.culprits, timedOut) && !job.Responds(r.workCtx, r.consumer.store)
}

// singleFailed handles the failed transaction of one message.
func (r *runner[Tx]) singleFailed(it *item, err *txError) {
	t := it.Value
	it.Keep = true
	it.Alone = true
	// The error says nothing about the message if something outside has ended the transaction.
	if t.lost() && !t.effectsUnknown() {
		it.Keep = false
		return
	}
	if stopping := r.workCtx.Err() != nil; stopping {
		return
	}
	if r.databaseIsDown(err) {
		r.consumer.gate.DatabaseFailed(err)
		return
	}
	if err.blamesHandlerOf(t) {
		r.culpritFailed(it)
		return
	}
	r.ownStatementFailed(it, err)
}

func (e *txError) blamesHandlerOf(t *task) bool {
	return t.result.kind == resultFailed && slices.Contains(e.culprits, t)
}

// ownStatementFailed handles a failed statement of the inbox, such as the claim or the COMMIT. Its cases exclude each other.
func (r *runner[Tx]) ownStatementFailed(it *item, err *txError) {
	t := it.Value
	class := r.consumer.store.Classify(err)
	runsHandler := t.retry.mustPark == nil
	keyIsHeld := err.stage == stageBegin && (errors.Is(err, ErrInFlight) || class == driver.ClassContention)
	claimIsRejected := err.stage == stageBegin && !keyIsHeld && sqlstate.RejectsStatement(err)
	violatesDeferredConstraint := err.stage == stageCommit && !errors.Is(err, ErrCommitUnknown) && class == driver.ClassMessage
	switch {
	case keyIsHeld:
		r.retryClaim(it, err)
	case !runsHandler && !keyIsHeld: // Parking is repeated until it succeeds.
		t.retry.suspicion.failures++
		r.retryFree(it, retry.Delay(t.retry.suspicion.failures, retry.MinBackoff, r.longestWait()), err)
	case runsHandler && violatesDeferredConstraint:
		r.countFailure(it, result{err: r.consumer.judge(r.workCtx, t, err)})
	case runsHandler && claimIsRejected:
		neverWorked := r.consumer.health.lastSuccess.Load() == 0
		if neverWorked && sqlstate.IsUnsupported(err) && r.rejections.lasting(err) {
			r.fail(fmt.Errorf("the database rejects the inbox's SQL: %w", err))
		}
		r.consumer.gate.DatabaseFailed(err)
	default:
		r.ambiguousFailure(it, err)
	}
}

// retryFree schedules another run that uses no attempt.
func (r *runner[Tx]) retryFree(it *item, delay time.Duration, err error) {
	it.Delay = delay
	r.consumer.onRetry(r.workCtx, it.Value, false, delay, err)
}

// longestWait limits the delay of a message that has not caused its own failure.
func (r *runner[Tx]) longestWait() time.Duration {
	return min(max(r.consumer.cfg.Retry.MaxBackoff, pause.MaxProbeDelay), 30*time.Second)
}

// culpritFailed uses an attempt of a message whose handler broke the transaction.
func (r *runner[Tx]) culpritFailed(it *item) {
	res := it.Value.result
	if res.reason != ReasonEffectsUnknown {
		res.err = r.consumer.judge(r.workCtx, it.Value, res.err)
		r.countFailure(it, res)
		return
	}
	// Another run could double the effects. Park the message now, even during a stop.
	r.countFailure(it, res)
	ctx, cancel := r.ackContext()
	defer cancel()
	tx := r.newTransaction(it)
	if err := r.transact(r.asWorker(ctx), tx); err != nil {
		r.singleFailed(it, err)
		return
	}
	it.Keep = false
	r.applyResults(tx.items)
}

// ambiguousFailure handles a failure that the database or the message may have caused.
func (r *runner[Tx]) ambiguousFailure(it *item, err *txError) {
	t := it.Value
	r.returnFollowers(t)
	successes, only := r.blame.suspect(t)
	verdict := t.retry.suspicion.note(evidence{
		now: time.Now(), successes: successes, onlySuspect: only, claimed: err.stage != stageBegin,
		contention: r.consumer.store.Classify(err) == driver.ClassContention, lostRace: sqlstate.IsLostRace(err), exhausted: sqlstate.IsExhausted(err),
	})
	if r.waitsForShortage(t, err, verdict) {
		r.countFailure(it, result{err: Postpone(err, retry.HalfJitter(r.longestWait()))})
		return
	}
	switch verdict {
	case blameNobody:
		failures := t.retry.suspicion.failures
		if sqlstate.IsLostRace(err) { // Lost races are no evidence against the message, but its backoff still has to grow.
			failures += t.retry.suspicion.unattributed
		}
		r.retryFree(it, pause.ProbeDelay(failures), err)
	case blameDatabase:
		r.consumer.gate.DatabaseFailed(err)
	case blameMessage:
		if err.stage != stageBegin {
			r.countFailure(it, result{err: err})
			return
		}
		// The database rejects the claim itself, so the message is parked without a key.
		t.key = keyStatus{keyRejected, err}
		it.Delay = pause.MaxProbeDelay
	}
}
