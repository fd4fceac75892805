package inbox

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/ackafter/ackafter/internal/loop/job"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/loop/txn"
	"github.com/ackafter/ackafter/internal/retry"
)

// worker is one of the goroutines of a Run. It takes messages from the queue and runs one transaction after another.
type worker struct {
	runner *runner
	// next is the transaction that began with the last COMMIT, or nil.
	next       *transaction
	duplicates duplicateStreak
	// rejections counts the connections in a row that the server has rejected.
	rejections int
}

// run is the worker's loop. Until Run stops, it takes messages, runs their transaction, and acks or requeues them.
func (w *worker) run() {
	r := w.runner
	ctx := r.engine.asWorker(r.workCtx)
	for tx := w.take(); tx != nil; tx = w.take() {
		connectionRejected := false
		if r.mustSplit(tx) {
			// Return the batch's unused permission to the gate. Each message asks for its own.
			r.engine.gate.Done(tx.admission.ticket, pause.Inconclusive)
			r.runOneByOne(tx.items, nil, nil)
		} else {
			err := r.transact(ctx, tx)
			connectionRejected = r.settle(tx, err)
		}
		w.duplicates.count(tx.tasks)
		r.finish(tx.items)
		w.backOffIf(connectionRejected)
	}
}

// backOffIf makes the worker wait if the server has rejected its connection, so that the workers that have a connection
// take the messages.
func (w *worker) backOffIf(connectionRejected bool) {
	if !connectionRejected {
		w.rejections = 0
		return
	}
	w.rejections++
	retry.Sleep(w.runner.receiveCtx, pause.ProbeDelay(w.rejections))
}

// take waits for messages and returns their transaction, or nil when Run stops. The gate, which enforces pauses and the
// rate limit, decides how many messages it may take. After a streak of duplicates it takes more, only to look their
// keys up.
func (w *worker) take() *transaction {
	if tx := w.next; tx != nil {
		w.next = nil
		return tx
	}
	r := w.runner
	for r.engine.gate.Wait(r.receiveCtx, pause.Handle) {
		var ticket pause.Ticket
		var lookupSize int
		items := r.queue.Take(r.receiveCtx, func() (n int) {
			n, ticket = r.engine.gate.Admit(pause.Handle, r.batchSize.Size())
			lookupSize = 0
			if n > 0 && !ticket.Probe {
				lookupSize = w.duplicates.lookupSize(r.engine.given.lookupSize, r.batchSize.Size())
			}
			return cmp.Or(lookupSize, n)
		})
		if items != nil {
			tx := r.newTransaction(items...)
			if lookupSize > 0 && len(items) > 1 {
				tx.purpose = toFindDuplicates
			}
			tx.chainer = w
			tx.admission.ticket = ticket
			return tx
		}
	}
	return nil
}

// newTransaction returns the transaction for items that the caller has taken from the queue.
func (r *runner) newTransaction(items ...*item) *transaction {
	tx := &transaction{engine: r.engine, purpose: toHandle, shared: &r.runState, items: items, tasks: make([]*task, len(items))}
	for i, it := range items {
		tx.tasks[i] = it.Value
	}
	// Counting a lane's parked rows is costly, so it is done only if the limits are low or a count is due.
	tx.lanes.counted = r.laneLimit.exact() || r.laneLimit.due(tx.tasks)
	return tx
}

// transact runs one transaction. Before that, it derives a key that is still missing, and retries the dead letters
// whose published copies are among the messages (see redrive.go). If it returns nil, each task has its result.
func (r *runner) transact(ctx context.Context, tx *transaction) *txError {
	defer func() { tx.db.Abort() }()
	if tx.tasks[0].awaitsKey() && !tx.deriveAgain(ctx) {
		return nil
	}
	err := redriver{r.engine, r.jobs.poller, r.heldRows}.redriveAll(ctx, tx.tasks)
	if err == nil {
		err = r.runGuarded(ctx, tx)
	}
	if failed, ok := errors.AsType[*txError](err); ok {
		return failed
	}
	switch {
	// The stop began while the transaction was waiting for the crash guard, so nothing has run.
	case errors.Is(err, job.ErrGuardStopped):
		for _, t := range tx.tasks {
			t.leave(resultPending)
		}
	case err != nil:
		return &txError{stage: stageBegin, err: err, timedOut: errors.Is(err, context.DeadlineExceeded)}
	case tx.db != nil && !tx.admission.denied: // A commit without work does not show that an outage has ended.
		r.engine.gate.Committed()
	}
	return nil
}

// finish gives items back to the queue from which they were taken. The queue keeps those with Keep set for another run,
// and drops the others.
func (r *runner) finish(items []*item) {
	for _, it := range items {
		// After a COMMIT without a response, the transaction may still be open, so the lane still counts as running.
		it.Unresolved = it.Value.retry.commitUnknown
		if it.Value.fromParked() {
			r.parked.finish(it)
		}
	}
	r.queue.Finish(items)
	if h := r.engine.harness; h != nil {
		h.Changed()
	}
	if slices.ContainsFunc(items, func(it *item) bool { return it.Value.delivery.Recalled() }) {
		r.nackRevoked() // The source revoked it while a worker had the message.
	}
}

// mustSplit reports whether a batch has a message that needs a transaction of its own.
func (r *runner) mustSplit(tx *transaction) bool {
	if len(tx.tasks) == 1 {
		return false
	}
	hasSuspect := tx.purpose != toFindDuplicates && slices.ContainsFunc(tx.tasks, r.isCrashSuspect)
	return hasSuspect || slices.ContainsFunc(tx.tasks, (*task).awaitsKey) || slices.ContainsFunc(tx.tasks, (*task).isRepair)
}

// runOneByOne runs each item in its own transaction, except the items in settled. Once an item has to run again, the
// later items of its lane (its ordering group) are requeued without running. batchErr is the error of the items' batch,
// or nil if they have not run together.
func (r *runner) runOneByOne(items, settled []*item, batchErr error) {
	claimTimedOut := errors.Is(batchErr, ErrInFlight) // The batch has waited too long for its keys.
	var blocked laneSet
	for _, it := range items {
		lane := it.Value.lane()
		switch {
		case slices.Contains(settled, it):
		case r.receiveCtx.Err() != nil, r.engine.gate.Paused(), blocked[lane]:
			it.Keep = true
		default:
			n, ticket := r.engine.gate.Admit(pause.Handle, 1)
			// A pause or the rate limit forbids the run for now.
			if n == 0 {
				it.Keep = true
				it.Alone = true
				break
			}
			tx := r.newTransaction(it)
			if claimTimedOut {
				tx.purpose = toHandleAfterSplit
			}
			tx.admission.ticket = ticket
			r.settle(tx, r.transact(r.engine.asWorker(r.workCtx), tx))
		}
		if it.Keep {
			blocked.add(lane)
		}
	}
}

// runGuarded runs a transaction under the crash guard, which finds a message that kills the process. See Retry.MaxCrashes.
func (r *runner) runGuarded(ctx context.Context, tx *transaction) error {
	t := tx.tasks[0]
	switch {
	case r.guard == nil, len(tx.tasks) == 1 && t.retry.mustPark != nil: // The message is only stored, so no handler runs.
		return tx.run(ctx)
	// An ordinary transaction only waits for the few seconds in which a suspected message runs alone.
	case len(tx.tasks) > 1, tx.db != nil, !r.isCrashSuspect(t):
		return r.guard.RunShared(r.receiveCtx, func() error { return tx.run(ctx) }) //nolint:contextcheck // Only the stop ends this wait.
	}
	tx.chainer = nil // The guard needs a connection to remove its crash mark, so do not keep this one for the next message.
	return r.guard.RunSuspect(ctx, r.receiveCtx, job.Suspect{
		GuardedMessage: t.forGuard(),
		Log:            slog.New(r.engine.cfg.Logger.Handler().WithAttrs(r.engine.report.attrs(t))),
		Finished:       t.result.finished,
		Run: func(crashed error) error {
			if crashed != nil {
				t.requestPark(deadLetter(ReasonProcessDied, crashed))
			}
			return tx.run(ctx)
		},
	})
}

// isCrashSuspect reports whether t may have been running when a process crashed, and so needs a transaction of its own.
func (r *runner) isCrashSuspect(t *task) bool {
	return r.guard != nil && t.hasKey() && t.retry.mustPark == nil && r.guard.Suspects(t.forGuard())
}

// commitAndBegin commits current. If another message is waiting, the store claims (inserts) its key in the same round
// trip, and that message's transaction becomes w.next.
func (w *worker) commitAndBegin(ctx context.Context, current *transaction) error {
	var next *transaction
	options := current.options(min(current.engine.cfg.LockTimeout, shortKeyWait))
	following, err := current.db.CommitAndBegin(ctx, options, func() txn.Claims { //nolint:contextcheck // A nack has a context of its own, which outlasts the stop.
		next = w.takeNext(current.items[0])
		if next == nil {
			return txn.Claims{}
		}
		return next.claims
	})
	switch {
	// No message was taken. If one was taken but its transaction has not begun, it returns to the queue.
	case next == nil:
	case following == nil:
		w.putBack(next.items) //nolint:contextcheck // Likewise.
	default:
		next.db = following
		w.next = next
	}
	return err
}

// takeNext takes a waiting message, and returns its transaction with the claim planned. It returns nil if there is
// none, or if the message needs more than an ordinary first attempt.
func (w *worker) takeNext(current *item) *transaction {
	r := w.runner
	if r.receiveCtx.Err() != nil || r.engine.gate.Paused() || r.engine.cfg.RateLimit > 0 || r.batchSize.Size() > 1 {
		return nil
	}
	if r.keyWait.keysAreHeld() { // The next claim may have to wait for its key, which would delay the ack of the committed message.
		return nil
	}
	items := r.queue.TakeNext(current)
	if items == nil {
		return nil
	}
	tx := r.newTransaction(items...)
	tx.chainer = w
	tx.planClaims()
	isOrdinary := tx.claims.Len() == 1 && tx.tasks[0].fresh() && !r.isCrashSuspect(tx.tasks[0])
	needsLaneCount := tx.lanes.counted && !r.laneLimit.exact()
	if !isOrdinary || needsLaneCount {
		w.putBack(items)
		return nil
	}
	return tx
}

// putBack returns an unprocessed message to the head of the queue.
func (w *worker) putBack(items []*item) {
	items[0].Keep = true
	items[0].Front = true
	w.runner.finish(items)
}

// lookupAfter is how many duplicates in a row make a worker expect more of them.
const lookupAfter = 8

// duplicateStreak counts a worker's messages in a row that had been handled before. It speeds up a topic that is read again:
// duplicates run no handler, so one transaction can look many of them up.
type duplicateStreak int

func (s *duplicateStreak) count(tasks []*task) {
	*s = min(*s+duplicateStreak(len(tasks)), maxBatchSize)
	if slices.ContainsFunc(tasks, func(t *task) bool { return t.result.outcome != Replay }) {
		*s = 0
	}
}

// lookupSize returns how many messages the next transaction should look up, or 0 if it should handle a batch instead. A
// look-up is no larger than the streak before it, which bounds the waste when the duplicates end.
func (s *duplicateStreak) lookupSize(limit, batchSize int) int {
	size := min(int(*s), limit)
	if size < max(batchSize, lookupAfter) {
		return 0
	}
	return size
}
