package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/internal/txn"
	"github.com/ackafter/ackafter/internal/handling/connbudget"
	"github.com/ackafter/ackafter/internal/retry"
)

// settle acks the messages of a transaction, or decides when they run again.
func (r *runner[Tx]) settle(tx *transaction[Tx], err *txError) {
	verdict := tx.verdict(err)
	r.chooseNextProbe(verdict)
	r.consumer.gate.Done(tx.ticket, verdict)
	switch {
	case err == nil:
		r.laneLimit.committed(tx.tasks, tx.countsLanes)
		r.committed(tx)
		r.batchSize.Committed(tx.sample())
	case err.stage == stageBegin && errors.Is(err, connbudget.ErrBusy): // The worker keeps its place in the queue.
		keepInFront(tx.items)
	case err.stage == stageBegin && r.consumer.gate.AtConnectionLimit(err):
		tx.connectionRefused = true
		keepInFront(tx.items)
	case len(tx.items) == 1:
		r.singleFailed(tx.items[0], err)
	default:
		r.batchFailed(tx.items, err)
	}
	r.runAfterCommit(tx)
}

// keepInFront leaves messages that got no connection to the next free worker.
func keepInFront(items []*item) {
	for _, it := range items {
		it.Keep = true
		it.Alone = len(items) == 1
		it.Front = true
	}
}

// committed applies the results of a committed transaction.
func (r *runner[Tx]) committed(tx *transaction[Tx]) {
	ctx, cancel := r.ackContext()
	defer cancel()
	for _, it := range tx.items {
		switch t := it.Value; t.result.kind {
		case resultDone:
			r.done(ctx, it)
		case resultFailed:
			r.countFailure(it, t.result)
		case resultLost, resultBlocked:
			r.blame.forget(t)
		case resultLaneFull:
			t.laneFull++
			it.Keep = true
			it.Alone = true
			it.Full = true
			it.Delay = retry.Delay(t.laneFull, laneFullDelay, laneFullMaxDelay)
			if r.laneLimit.shouldLog(t.claim.Lane) {
				r.consumer.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "inbox: the limit of messages waiting behind a parked one is reached; their lane is blocked",
					append(r.consumer.attrs(t), slog.String("lane", t.claim.Lane))...)
			}
		case resultPending:
			it.Keep = true
			it.Alone = t.alone
			it.Front = t.result.carriedOver
		}
	}
}

// done acks a message that is handled or parked, and reports its outcome.
func (r *runner[Tx]) done(ctx context.Context, it *item) {
	t := it.Value
	res := &it.Value.result
	if res.outcome == Conflict && r.consumer.conflictPolicy(t) == ConflictFail {
		it.Keep = true
		r.consumer.observe(ctx, t)
		r.fail(fmt.Errorf("message %s: %w", t.message.ID, conflictOf(t, res.first)))
		return
	}
	r.blame.committed(t)
	retried := res.retried()
	if mayHaveFailed := t.suspicion.any() || t.fromParked(); mayHaveFailed && !retried {
		r.consumer.health.shortage.forget(t.claim.Key)
	}
	switch {
	case retried:
		r.consumer.onRetry(ctx, t, res.reason == ReasonFailed, res.after, res.err)
		r.poller.PollIn(res.after)
	case res.reason != "" && res.outcome != WasParked:
		r.copier.Wake()
	case res.outcome == Replay:
		key := t.claim.Key
		if t.previous != nil && res.first != nil {
			key = res.first.Key // The row may be that of the previous key.
		}
		r.replays.Add(key, t.delivery, res.first, t.commitUnknown || t.fromParked())
	}
	if !r.ack(ctx, t) {
		it.Keep = true
		return
	}
	if !retried || !t.fromParked() { // A message that is parked again has no new outcome.
		r.consumer.observe(ctx, t)
	}
}

// ack acks a message. If the kernel finds no proof for it, ack stops Run and returns false.
func (r *runner[Tx]) ack(ctx context.Context, t *task) (proven bool) {
	switch err := txn.Ack(ctx, t.delivery, t.proof); {
	case errors.Is(err, txn.ErrUnproven):
		r.fail(fmt.Errorf("message %s: %w", t.message.ID, err))
		return false
	case errors.Is(err, broker.ErrLost):
		r.consumer.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "inbox: ack dropped: the delivery is lost, and the broker will redeliver the message", r.consumer.attrs(t)...)
		notify(ctx, r.consumer.cfg.Hooks, OnStaleAck.OnStaleAck, StaleAckEvent{Consumer: r.consumer.name, Message: t.message})
	case err != nil:
		r.consumer.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "inbox: ack failed: the message may be redelivered as a replay",
			append(r.consumer.attrs(t), slog.Any("error", err))...)
	}
	return true
}

// countFailure schedules the next run of a failed message that its transaction did not park.
func (r *runner[Tx]) countFailure(it *item, res result) {
	t := it.Value
	t.failures = t.failuresWith(res.err)
	it.Keep = true
	it.Alone = true
	if res.reason == ReasonEffectsUnknown {
		t.mustPark = deadLetter(ReasonEffectsUnknown, res.err)
		return
	}
	request, delay := r.consumer.nextAttempt(t, t.failures, res.err)
	if request != nil {
		t.mustPark = request
		return
	}
	it.Delay = delay
	r.consumer.onRetry(r.workCtx, t, !isPostponed(res.err), delay, res.err)
}
