package inbox

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/crashguard"
	"github.com/ackafter/ackafter/inbox/internal/pause"
	"github.com/ackafter/ackafter/inbox/internal/txn"
	"github.com/ackafter/ackafter/internal/handling/connbudget"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// lookupAfter is how many replays in a row make a worker expect more of them.
	lookupAfter = 8
	// defaultLookupSize is how many keys it then looks up at once, at most.
	defaultLookupSize = 200
)

// worker runs one transaction after another, in one goroutine.
type worker[Tx any] struct {
	runner *runner[Tx]
	// next is the transaction that began with the last COMMIT, or nil.
	next *transaction[Tx]
	// replays counts the messages in a row that had been handled before.
	replays int
	// refusals counts the connections in a row that the server has refused.
	refusals int
}

// run takes, transacts and settles messages until Run stops.
func (w *worker[Tx]) run() {
	r := w.runner
	ctx := r.asWorker(r.workCtx)
	for tx := w.take(); tx != nil; tx = w.take() {
		if r.mustSplit(tx) {
			r.consumer.gate.Done(tx.ticket, pause.Inconclusive)
			r.runOneByOne(tx.items, nil, false)
		} else {
			r.settle(tx, r.transact(ctx, tx))
		}
		w.countReplays(tx.tasks)
		r.finish(tx.items)
		w.backOffIfRefused(tx)
	}
}

// mustSplit reports whether a batch has a message that needs a transaction of its own.
func (r *runner[Tx]) mustSplit(tx *transaction[Tx]) bool {
	if len(tx.tasks) == 1 {
		return false
	}
	hasSuspect := !tx.lookupOnly && slices.ContainsFunc(tx.tasks, r.isCrashSuspect)
	return hasSuspect || slices.ContainsFunc(tx.tasks, (*task).awaitsKey)
}

// backOffIfRefused leaves the messages to the workers that have a connection, if the server has refused this one.
func (w *worker[Tx]) backOffIfRefused(tx *transaction[Tx]) {
	if !tx.connectionRefused {
		w.refusals = 0
		return
	}
	w.refusals++
	retry.Sleep(w.runner.receiveCtx, pause.ProbeDelay(w.refusals))
}

// asWorker returns the context under which one worker takes its slots in the pool.
func (r *runner[Tx]) asWorker(ctx context.Context) context.Context {
	return connbudget.With(ctx, connbudget.Use{Owner: r.consumer.name, Background: true, Workers: r.consumer.askedWorkers})
}

// take waits for messages and returns their transaction; nil when Run stops.
func (w *worker[Tx]) take() *transaction[Tx] {
	if tx := w.next; tx != nil {
		w.next = nil
		return tx
	}
	r := w.runner
	for r.consumer.gate.Wait(r.receiveCtx, pause.Handle) {
		var lookupOnly bool
		var ticket pause.Ticket
		items := r.queue.Take(r.receiveCtx, func() (n int) {
			n, ticket = r.consumer.gate.Admit(pause.Handle, r.batchSize.Size())
			// Replays run no handler, so they can share a transaction. A look-up is no larger
			// than the streak before it, which bounds the waste when the replays end.
			lookup := min(w.replays, r.consumer.lookupSize)
			lookupOnly = n > 0 && !ticket.Probe && lookup >= max(r.batchSize.Size(), lookupAfter)
			if lookupOnly {
				return lookup
			}
			return n
		})
		if items != nil {
			tx := r.newTransaction(items...)
			tx.lookupOnly = lookupOnly && len(items) > 1
			tx.worker = w
			tx.ticket = ticket
			return tx
		}
	}
	return nil
}

func (w *worker[Tx]) countReplays(tasks []*task) {
	w.replays = min(w.replays+len(tasks), maxBatchSize)
	if slices.ContainsFunc(tasks, func(t *task) bool { return t.result.outcome != Replay }) {
		w.replays = 0
	}
}

func (r *runner[Tx]) newTransaction(items ...*item) *transaction[Tx] {
	tx := &transaction[Tx]{
		consumer: r.consumer, items: items, handlers: &r.handlers, canPark: true,
		stopping: r.receiveCtx.Done(), batchSize: r.batchSize, keyWait: &r.keyWait, awaitReport: r.awaitReport,
	}
	tx.tasks = make([]*task, 0, len(items))
	for _, it := range items {
		tx.tasks = append(tx.tasks, it.Value)
	}
	tx.countsLanes = r.laneLimit.exact() || r.laneLimit.due(tx.tasks)
	return tx
}

// transact runs one transaction.
func (r *runner[Tx]) transact(ctx context.Context, tx *transaction[Tx]) *txError {
	defer func() { tx.db.Abort() }()
	if tx.tasks[0].awaitsKey() && !tx.deriveAgain(ctx) {
		return nil
	}
	err := r.redriveAll(ctx, tx.tasks)
	if err == nil {
		err = r.runGuarded(ctx, tx)
	}
	if failed, ok := errors.AsType[*txError](err); ok {
		return failed
	}
	switch {
	case errors.Is(err, crashguard.ErrStopped):
		for _, t := range tx.tasks {
			t.result = result{}
		}
	case err != nil:
		return &txError{stage: stageBegin, err: err, timedOut: errors.Is(err, context.DeadlineExceeded)}
	case tx.db != nil:
		r.consumer.gate.Committed()
	}
	return nil
}

// runGuarded calls tx.run under the crash guard.
func (r *runner[Tx]) runGuarded(ctx context.Context, tx *transaction[Tx]) error {
	t := tx.tasks[0]
	switch {
	case r.guard == nil, len(tx.tasks) == 1 && t.mustPark != nil: // Parking runs no handler.
		return tx.run(ctx)
	case len(tx.tasks) > 1, tx.db != nil, !r.isCrashSuspect(t):
		return r.guard.RunShared(r.receiveCtx, func() error { return tx.run(ctx) }) //nolint:contextcheck // Only the stop ends this wait.
	}
	tx.worker = nil // Removing the mark needs a connection: do not keep this one.
	return r.guard.RunSuspect(ctx, r.receiveCtx, crashguard.Suspect{
		Message:  t.forGuard(),
		Log:      slog.New(r.consumer.cfg.Logger.Handler().WithAttrs(r.consumer.attrs(t))),
		Finished: t.result.finished,
		Run: func(crashed error) error {
			if crashed != nil {
				t.mustPark = deadLetter(ReasonProcessDied, crashed)
			}
			return tx.run(ctx)
		},
	})
}

func (r *runner[Tx]) isCrashSuspect(t *task) bool {
	return r.guard != nil && t.hasKey() && t.mustPark == nil && r.guard.Suspects(t.forGuard())
}

func (t *task) forGuard() crashguard.Message {
	m := t.delivery.Message
	return crashguard.Message{Claim: &t.claim, Deliveries: t.delivery.Attempt, InLog: m.Position.Known, Created: m.Time, Marks: &t.marks}
}

// runOneByOne runs each item in its own transaction, except those that are already settled.
// claimTimedOut says that the items' batch did not get its keys in time.
func (r *runner[Tx]) runOneByOne(items, settled []*item, claimTimedOut bool) {
	var blocked laneSet
	for _, it := range items {
		lane := it.Value.lane()
		switch {
		case slices.Contains(settled, it):
		case r.receiveCtx.Err() != nil, r.consumer.gate.Paused(), blocked[lane]:
			it.Keep = true
		default:
			n, ticket := r.consumer.gate.Admit(pause.Handle, 1)
			if n == 0 {
				it.Keep = true
				it.Alone = true
				break
			}
			tx := r.newTransaction(it)
			tx.splitFromBatch = claimTimedOut
			tx.ticket = ticket
			r.settle(tx, r.transact(r.asWorker(r.workCtx), tx))
		}
		if it.Keep {
			blocked.add(lane)
		}
	}
}

// finish returns taken items to the queue, which drops those without Keep.
func (r *runner[Tx]) finish(items []*item) {
	for _, it := range items {
		it.Unresolved = it.Value.commitUnknown
		if it.Value.fromParked() {
			r.finishParked(it)
		}
	}
	r.queue.Finish(items)
	if slices.ContainsFunc(items, func(it *item) bool { return it.Value.delivery.Recalled() }) {
		r.nackRecalled() // The recall came while a worker had the message.
	}
}

// commitAndBegin commits a transaction. If another message is waiting, the store claims
// it in the same round trip.
//
//nolint:contextcheck // The queue watches each delivery's own context.
func (w *worker[Tx]) commitAndBegin(ctx context.Context, current *transaction[Tx], o driver.BeginOptions) error {
	var next *transaction[Tx]
	following, err := current.db.CommitAndBegin(ctx, o, func() txn.Claims {
		next = w.takeNext(current.items[0])
		if next == nil {
			return txn.Claims{}
		}
		return next.claims
	})
	switch {
	case next == nil:
	case following == nil:
		w.putBack(next.items)
	default:
		next.db = following
		w.next = next
	}
	return err
}

// takeNext takes a waiting message, and returns its transaction with the claim planned. It returns nil if there is
// none, or if the message needs more than an ordinary first attempt.
func (w *worker[Tx]) takeNext(current *item) *transaction[Tx] {
	r := w.runner
	if r.receiveCtx.Err() != nil || r.consumer.gate.Paused() || r.consumer.cfg.RateLimit > 0 || r.batchSize.Size() > 1 {
		return nil
	}
	if r.keyWait.keysAreHeld() { // The ack of the committed message would wait for the claim.
		return nil
	}
	items := r.queue.TakeNext(current)
	if items == nil {
		return nil
	}
	tx := r.newTransaction(items...)
	tx.worker = w
	tx.planClaims()
	if tx.claims.Len() != 1 || !tx.tasks[0].fresh() || tx.countsLanes != r.laneLimit.exact() || r.isCrashSuspect(tx.tasks[0]) {
		w.putBack(items)
		return nil
	}
	return tx
}

// putBack returns an unprocessed message to the head of the queue.
func (w *worker[Tx]) putBack(items []*item) {
	items[0].Keep = true
	items[0].Front = true
	w.runner.finish(items)
}
