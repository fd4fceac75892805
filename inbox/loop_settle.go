package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/loop/txn"
)

// settle acks the messages of a transaction, or decides when they run again. It reports whether the server has
// rejected the worker's connection.
func (r *runner[Tx]) settle(tx *transaction[Tx], err *txError) (connectionRejected bool) {
	verdict := tx.verdict(err)
	r.chooseNextProbe(verdict)
	r.consumer.gate.Done(tx.admission.ticket, verdict)
	if err == nil {
		r.laneLimit.committed(tx.tasks, tx.lanes.counted)
		r.applyResults(tx.items)
		r.batchSize.Committed(tx.sample())
	} else {
		connectionRejected = r.failed(tx, err)
	}
	r.runAfterCommit(tx)
	return connectionRejected
}

// applyResults acks the messages that a committed transaction has finished, and keeps those that must run again.
func (r *runner[Tx]) applyResults(items []*item) {
	ctx, cancel := r.ackContext()
	defer cancel()
	for _, it := range items {
		switch t := it.Value; t.result.kind {
		case resultDone:
			it.Keep = !r.done(ctx, t)
		case resultFailed:
			r.countFailure(it, t.result)
		case resultLost, resultBlocked:
			r.blame.forget(t)
		case resultLaneFull:
			r.waitForRoom(ctx, it)
		case resultPending:
			it.Keep = true
			it.Alone = t.retry.alone
			it.Front = t.result.carriedOver
		}
	}
}

// done acks a message that is handled or parked, and reports its outcome. It returns false if Run stops instead.
func (r *runner[Tx]) done(ctx context.Context, t *task) bool {
	res := &t.result
	if res.outcome == Conflict && r.consumer.conflictPolicy(t) == ConflictFail {
		r.consumer.observe(ctx, t)
		r.fail(fmt.Errorf("message %s: %w", t.message.ID, conflictOf(t, res.first)))
		return false
	}
	if res.retried() {
		r.consumer.onRetry(ctx, t, res.reason == ReasonFailed, res.after, res.err)
		r.jobs.poller.PollIn(res.after)
	}
	if !r.ack(ctx, t) {
		return false
	}
	if isParkedAgain := res.retried() && t.fromParked(); !isParkedAgain {
		r.consumer.observe(ctx, t)
	}
	return true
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
