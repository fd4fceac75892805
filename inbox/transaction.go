package inbox

import (
	"context"
	"errors"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/loop/lanes"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/loop/txn"
)

// transaction takes one or more messages through one database transaction. It claims (inserts) their keys, runs the
// handler for the new ones, and commits. It may park a message instead, that is, store it for a retry or as a dead
// letter. Run, Process, Park and webhooks all use it. It sets the result of each task, which is valid if run returns
// nil.
type transaction struct {
	engine  *engine
	purpose purpose
	tasks   []*task

	// Only Run sets these.
	shared  *runState
	items   []*item // the queue items of tasks
	chainer chainer // nil unless a worker may begin its next transaction with this COMMIT

	claims txn.Claims
	db     *txn.Txn // set before run if the transaction began with the previous COMMIT

	lanes     txLanes
	admission admission
	batch     batchState
	event     BatchEvent
	after     handling.AfterCommitWork
	queued    queuedWrites
	isGivenUp bool // a repair's handler has not succeeded, so the transaction is rolled back instead of committed
}

// chainer is a worker that can commit a transaction and claim the key of its next message in the same round trip.
type chainer interface {
	commitAndBegin(ctx context.Context, current *transaction) error
}

// purpose says what a transaction does with a new message.
type purpose int

const (
	// toHandle runs the handler, and parks a message that fails. It is the usual purpose in Run.
	toHandle purpose = iota
	// toHandleAfterSplit handles one message of a batch that has timed out on its keys. The rest of the batch runs next,
	// so this message waits only briefly for its key.
	toHandleAfterSplit
	// toFindDuplicates finishes the duplicates among many messages, and leaves new messages for the next transaction.
	toFindDuplicates
	// toProcess runs the handler, and reports a failure to the caller of Process instead of parking the message.
	toProcess
	// toPark parks the message for the caller of Park.
	toPark
	// toParkIfNew parks a message that may be stored already, so its key is not worth a long wait.
	toParkIfNew
	// toParkList parks all events of a webhook request.
	toParkList
)

func (tx *transaction) canPark() bool { return tx.purpose != toProcess }

// stopping returns a channel that is closed when no further handler may start. It is nil outside Run.
func (tx *transaction) stopping() <-chan struct{} {
	if tx.shared == nil {
		return nil
	}
	return tx.shared.receiveCtx.Done()
}

// txLanes keeps the order of messages within one transaction. A lane is a sequence of messages that must run in order,
// so once one of its messages has to wait, all later ones wait too.
type txLanes struct {
	unclaimed laneSet // lanes whose remaining messages have no claim in this transaction
	blocked   laneSet // lanes in which no further message may run
	waiting   laneSet // lanes in which a message was parked as ParkedWaiting
	counted   bool    // the claim checks Parking.MaxWaiting and MaxWaitingBytes; see laneLimit
}

// laneSet is a set of lanes. Its zero value is empty.
type laneSet map[string]bool

// add ignores "", which means that a message has no lane.
func (s *laneSet) add(lane string) {
	if lane == "" {
		return
	}
	if *s == nil {
		*s = laneSet{}
	}
	(*s)[lane] = true
}

// run claims, handles and commits. It returns nil or a *txError. Handlers get ctx.
func (tx *transaction) run(ctx context.Context) error {
	tx.event = BatchEvent{Consumer: tx.engine.name, Size: len(tx.tasks)}
	if tx.shared != nil {
		tx.event.Limit = tx.shared.batchSize.Size()
	}
	tx.event.Err = tx.execute(ctx)
	notify(ctx, tx.engine.cfg.Hooks, OnBatch.OnBatch, tx.event)
	// The gate also denies a handler if its last read of the operator's pause is too old. Read that again now that the
	// connection is free.
	if tx.admission.denied {
		tx.engine.gate.ReadIfOutdated(ctx)
	}
	return tx.event.Err
}

// execute is the path of a message through the database: claim, handle, commit.
func (tx *transaction) execute(ctx context.Context) error {
	start := time.Now()
	for _, t := range tx.tasks {
		t.startClock(start)
	}
	if err := tx.claim(ctx); err != nil || tx.db == nil {
		return err
	}
	defer tx.db.Abort()
	tx.batch.opened = time.Now()
	tx.event.Claim = tx.batch.opened.Sub(start)

	err := tx.handleAll(ctx)
	commitStart := time.Now()
	tx.event.Handlers = commitStart.Sub(tx.batch.opened)
	if err != nil || tx.isGivenUp {
		return err
	}

	err = tx.commit(ctx)
	tx.event.Commit = time.Since(commitStart)
	if failed := tx.endQueuedRun(ctx, err); failed != nil {
		return failed
	}
	tx.resolveAfterCommit(ctx, err)
	if err != nil {
		// Without a confirmed commit nothing is acked, so the messages run again. If the COMMIT has succeeded after all,
		// their next claims find the keys.
		for _, t := range tx.tasks {
			t.commitFailed()
		}
		return &txError{stage: stageCommit, err: err}
	}
	tx.noteCommit()
	return nil
}

// claim opens tx.db with the keys of the messages, unless it is open already. It opens nothing if every message is
// lost or revoked, or has a known outcome.
func (tx *transaction) claim(ctx context.Context) error {
	for tx.db == nil {
		fence, err := tx.fence(ctx)
		if err != nil {
			return err
		}
		tx.planClaims()
		if tx.claims.Len() == 0 && !tx.hasKeyless() {
			return nil
		}
		// After ErrServerChanged, another database server has answered, as in a failover. Plan the claims again.
		if err := tx.begin(ctx, fence); err != nil && !errors.Is(err, driver.ErrServerChanged) {
			return err
		}
	}
	return nil
}

// begin opens tx.db, and claims the planned keys in it.
func (tx *transaction) begin(ctx context.Context, fence driver.Fence) error {
	start := time.Now()
	wait := tx.chooseKeyWait()
	timeout := wait + beginMargin
	// Only a webhook's event has this limit, because its sender waits for the response.
	if patience := tx.tasks[0].patience; patience > 0 {
		wait = min(wait, patience)
		if tx.purpose == toProcess {
			timeout = patience * 5 / 2 // The wait for a connection takes up to half of this timeout.
		}
	}
	beginCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	options := tx.options(wait)
	options.Fence = fence
	db, err := tx.engine.begin(beginCtx, tx.claims, options)
	tx.engine.report.notePool(ctx, err)
	shortWait := tx.noteKeyWait(wait, time.Since(start), err)
	if err != nil {
		timedOut := beginCtx.Err() != nil && ctx.Err() == nil
		return &txError{stage: stageBegin, err: err, timedOut: timedOut, shortWait: shortWait}
	}
	tx.db = db
	// The store may have noticed a problem with the database's settings.
	if found := db.Notes().NewFindings(); found != nil {
		tx.engine.checker.logFindings(ctx, found)
	}
	return nil
}

// options returns the options of Store.Begin. wait is how long the claim waits for a key that is held.
func (tx *transaction) options(wait time.Duration) driver.BeginOptions {
	// Process also runs a message that is parked (IgnoreParked), unless an operator has discarded it (ReportDiscarded).
	// Brief lets the store read less of a duplicate's row. Process cannot use it, because it returns that row.
	o := driver.BeginOptions{LockTimeout: wait, IgnoreParked: !tx.canPark(), ReportDiscarded: true}
	o.Brief = tx.canPark() && tx.engine.cfg.PreviousKey == nil // With Brief, the store does not read the label that a key change puts on its rows.
	// Both releases of a key change have parked this message, and the other release's row must not stop it.
	if p := tx.tasks[0].previous; p != nil && p.ignoresTwin && len(tx.tasks) == 1 {
		o.IgnoreParked = true
	}
	if timeout := tx.engine.cfg.HandlerTimeout; timeout > 0 {
		o.IdleTimeout = timeout + idleMargin
	}
	if tx.canPark() {
		o.Order = tx.engine.order()
	}
	// Without limits, the store does not count the lane's parked rows, which is costly.
	if !tx.lanes.counted {
		o.Order.MaxWaiting = 0
		o.Order.MaxWaitingBytes = 0
	}
	// In a batch, a later handler gives up after waiting this long for a lock, and runs in the next transaction.
	if len(tx.tasks) > 1 && tx.purpose != toParkList {
		o.YieldAfter = tx.shared.batchSize.YieldAfter()
	}
	return o
}

// handleAll goes through the messages in their order, and runs the handler for the new ones.
func (tx *transaction) handleAll(ctx context.Context) error {
	if t := tx.tasks[0]; t.isRepair() && t.index >= 0 { // A repair's message is always alone.
		return tx.handleRepair(ctx, t)
	}
	var bulk []*task
	for i, t := range tx.tasks {
		run, err := tx.shouldRun(ctx, t)
		if err != nil {
			return err
		}
		if !run {
			continue
		}
		tx.event.Claimed++
		if tx.engine.bulk {
			bulk = append(bulk, t)
		} else if err := tx.handle(ctx, tx.tasks[i:i+1]); err != nil {
			return err
		}
	}
	return tx.handleBulk(ctx, bulk)
}

// commit commits the transaction. A worker may claim its next message in the same round trip.
func (tx *transaction) commit(ctx context.Context) error {
	if tx.mayChain() {
		return tx.chainer.commitAndBegin(ctx, tx)
	}
	return tx.db.Commit(ctx)
}

// noteCommit reports the messages that the committed transaction has finished or parked.
func (tx *transaction) noteCommit() {
	for _, t := range tx.tasks {
		if t.result.kind != resultDone {
			continue
		}
		tx.engine.noteForFailover(t)
		if tx.shared != nil {
			tx.shared.onCommit(t)
		}
	}
}

// admission is a transaction's state at the pause.Gate, which keeps handlers from starting during a pause and above the
// rate limit.
type admission struct {
	ticket        pause.Ticket // the gate's permission for this transaction
	denied        bool         // the gate has kept a handler from starting, despite the ticket
	attemptFailed bool         // an attempt has failed, which the gate is told afterwards
}

// batchState decides when a batch ends, and how large the next one is.
type batchState struct {
	opened time.Time // when the keys were claimed
	// sealedEarly: a claimed message could not run, because an earlier handler had changed a setting of the transaction;
	// see driver.Batch. Smaller batches would then waste fewer claims.
	sealedEarly bool
}

// fence returns the check with which the store verifies that the transaction's connection reaches the database server
// that the consumer knows, so that a failover is noticed. It must be called before planClaims. After a failover it
// rewinds partitions, which makes their deliveries lost, and planClaims must not claim those.
func (tx *transaction) fence(ctx context.Context) (driver.Fence, error) {
	fence, err := tx.engine.watch.Fence(ctx)
	if err != nil {
		return nil, &txError{stage: stageBegin, err: err, timedOut: ctx.Err() == nil} // No message is to blame.
	}
	if tx.shared != nil {
		tx.shared.heldRows.awaitHeartbeat(tx.shared.receiveCtx) //nolint:contextcheck // A stop ends the wait. Fence may just have found a new server.
	}
	return fence, nil
}

// chooseKeyWait returns how long the transaction's claim waits for other transactions.
func (tx *transaction) chooseKeyWait() time.Duration {
	limit := tx.engine.cfg.LockTimeout
	first := tx.tasks[0]
	switch {
	case tx.purpose == toParkIfNew:
		return min(limit, duplicateWait)
	case tx.purpose == toParkList && tx.engine.store.SingleWriter(): // Each message would wait for the same lock.
		return limit
	case len(tx.tasks) > 1: // One held key must not delay a whole batch. After a timeout, its messages run one by one.
		return min(limit, shortKeyWait)
	// Outside Run, no queued message is delayed. A message whose handler has ended its transaction has to be stored.
	case tx.shared == nil, first.effectsUnknown():
		return limit
	case tx.purpose == toHandleAfterSplit && first.retry.keyWaits == 0:
		return min(tx.shared.keyWait.choose(0), shortKeyWait)
	case tx.engine.store.SingleWriter(): // No other message could run meanwhile.
		return limit
	}
	return tx.shared.keyWait.choose(first.retry.keyWaits)
}

// noteKeyWait records the result of the transaction's claim. If the claim has timed out before Config.LockTimeout, it returns how
// long it has waited, and otherwise 0.
func (tx *transaction) noteKeyWait(wait, took time.Duration, err error) (shortWait time.Duration) {
	if tx.shared != nil && len(tx.tasks) == 1 {
		tx.shared.keyWait.note(wait, took, err)
	}
	if keyWaitExpired(wait, took, err) && wait < tx.engine.cfg.LockTimeout {
		return wait
	}
	return 0
}

// mayChain reports whether the worker's next transaction may begin with this one's COMMIT.
func (tx *transaction) mayChain() bool {
	if tx.chainer == nil || len(tx.tasks) != 1 {
		return false
	}
	// The next message may be of the same lane, and must not overtake one that has failed.
	succeeded := tx.tasks[0].result.ran && tx.tasks[0].result.kind == resultDone
	hasWorkAfterCommit := !tx.after.Empty() // The next transaction would hold the connection during that work.
	// The next claim would get this one's options, and so repeat a count of parked rows that is meant to be rare.
	needsLaneCount := tx.lanes.counted && !tx.shared.laneLimit.exact()
	return succeeded && !hasWorkAfterCommit && !needsLaneCount && tx.engine.cfg.PreviousKey == nil
}

// resolveAfterCommit applies the result of COMMIT to the handlers' AfterCommit functions.
func (tx *transaction) resolveAfterCommit(ctx context.Context, err error) {
	switch {
	case err == nil:
		tx.after.Committed()
	case errors.Is(err, ErrCommitUnknown): // Drop them: finding the key later does not show which run has committed it.
		handling.LogDroppedAfterCommit(ctx, tx.engine.cfg.Logger, tx.after.Pending, err)
	}
}

// deriveAgain derives the key of the transaction's only message, after a temporary failure such as an outage of a schema registry.
// It reports whether the message can proceed. If not, it sets the message's result.
func (tx *transaction) deriveAgain(ctx context.Context) bool {
	t := tx.tasks[0]
	t.startClock(time.Now())
	t.leave(resultPending)
	switch {
	case t.lost():
		t.leave(resultLost)
		return false
	case t.revoked():
		return false
	}
	var derived *task
	if t.row != nil {
		derived = tx.engine.keys.newParkedTask(t.row, t.delivery)
	} else {
		derived = tx.engine.keys.newTask(t.message, t.delivery)
	}
	if derived.awaitsKey() {
		tx.admission.attemptFailed = true
		t.fail(result{err: tx.engine.policy.judge(ctx, t, derived.key.err)})
		return false
	}
	tx.engine.health.postponed.forget(t.claim.Key)
	t.takeKeyOf(derived)
	if t.filtered() && !t.fromParked() {
		t.skipClaim(Filtered, t.dropProof(tx.engine.cfg, txn.Filter))
	}
	return true
}

// verdict returns what the finished transaction shows about the handler's dependencies. The gate starts or ends a pause
// by that. A handled message shows that they work, and a failure that they may be down. A duplicate, a skipped message
// or a permanent error shows nothing. err is the transaction's error, or nil.
func (tx *transaction) verdict(err *txError) pause.Verdict {
	success := pause.Inconclusive
	for _, t := range tx.tasks {
		if err != nil || t.result.outcome != FirstAttempt || t.result.skipped != "" {
			continue
		}
		if !t.retry.postponedAt.IsZero() {
			return pause.Recovered
		}
		success = pause.Succeeded
	}
	if success == pause.Succeeded {
		return success
	}
	switch res := &tx.tasks[0].result; { // Only the first message matters: a transaction that tests for the end of an outage has just one.
	case IsPermanent(res.err) && !isUnresolvedOutage(res.err):
	case tx.admission.attemptFailed, err != nil && err.stage != stageBegin:
		return tx.tasks[0].failureVerdict()
	case res.reason == ReasonWaiting:
		return pause.Held
	}
	return pause.Inconclusive
}

// sample describes the committed transaction for the batch size controller.
func (tx *transaction) sample() lanes.BatchSample {
	e := &tx.event
	s := lanes.BatchSample{Limit: e.Limit, Taken: e.Size, Messages: e.Claimed, Yielded: e.Yielded || tx.batch.sealedEarly, Handlers: e.Handlers, Overhead: e.Claim + e.Commit}
	// A slow bulk handler keeps its batch size: smaller batches would only call it more often.
	s.MayBeSlow = tx.engine.bulk || tx.engine.cfg.BatchTime <= 0
	return s
}
