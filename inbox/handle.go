package inbox

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/loop/job"
)

// This file runs the handler inside an open transaction, and turns what the handler returns into the result of its
// messages. The type transaction is declared in transaction.go.

// abandonGrace is how long the consumer waits for a handler whose context has been canceled. After that it abandons the
// handler: it rolls back and continues while the handler still runs.
const abandonGrace = time.Second

// openRowsGrace is how long a handler's context lasts while the store closes the rows that the handler has left open.
// The context cannot end at once, because drivers close the connection when the context of open rows is canceled.
const openRowsGrace = 3 * time.Second

// handle runs the handler for a group: one message, or the whole set of a bulk handler. It returns an error only if the
// whole transaction has failed. Otherwise the tasks have their results.
func (tx *transaction) handle(ctx context.Context, group []*task) error {
	startCtx, cancelStart := context.WithTimeout(ctx, job.StatementTimeout)
	defer cancelStart()
	handlerTx, err := tx.db.Start(startCtx, group[0].index)
	if err != nil {
		return &txError{stage: stageHandler, err: err}
	}
	messages := newMessages(group)
	handlerCtx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	// Cancel the handler if the broker may have given one of its messages to another process.
	markLost := func() { interrupt(errLost) }
	defer afterLoss(group, markLost)() //nolint:contextcheck // It watches the deliveries' own contexts.
	// from is the state of this run that other packages, such as the outbox, reach through the handler's context.
	handlerCtx = tx.withCause(handlerCtx, handlerTx, messages)
	from := handling.CauseOf(handlerCtx)
	tx.beginRerun(group[0], messages[0], from.Run)
	handlerCtx, ended := tx.engine.report.onHandle(handlerCtx, messages)
	var rolledBack error // why the run was rolled back, for the OnHandle hooks
	defer func() { tx.endRun(ended, rolledBack) }()

	// A caller of Process can observe the run, and the handler's reads of request values, through its context. Without
	// such an observer, StartWatch and WatchRequestValues do nothing.
	handlerCtx, returned := handling.StartWatch(handlerCtx, tx.engine.store)
	handlerCtx, cancel := tx.engine.handlerContext(handlerCtx)
	defer cancel()
	if tx.shared == nil {
		handlerCtx = handling.WatchRequestValues(handlerCtx)
	}
	tx.allowQueue(handlerCtx, handlerTx)
	run := tx.invoke(tx.engine.policy.withVerdict(handlerCtx, group[0], messages), handlerTx, messages)
	// pending has the AfterCommit functions that count only if this run is kept. Scope.End returns any error that has
	// to fail the run even if the handler has ignored it, such as a use of the wrong transaction.
	pending := from.After.Close(&tx.after)
	run.err = cmp.Or(from.Scope.End(), run.err)
	if run.abandoned {
		rolledBack = run.err
		tx.db.Abort()
		return tx.broken(group, run, run.err)
	}
	tx.engine.health.ignored.noteRouter(ctx, tx.engine.cfg.Logger, messages[0])
	returned(run.err)
	_, skip := skipReason(run.err)
	ok := run.err == nil || skip
	if ok && run.cause != nil { // The handler or its SQL may have caught the cancellation, and left work undone.
		ok = false
		run.err = run.cause
	}
	// A successful run still fails if its result could not be encoded, or if it has broken a rule of a repair.
	if err := cmp.Or(resultError(messages), group[0].repair.check(), from.Run.Rerun().Err()); ok && err != nil {
		ok = false
		run.err = Permanent(err)
	}
	if !ok {
		rolledBack = run.errWithCause()
	}

	// Finish keeps the handler's writes if ok is true, and otherwise rolls them back. Its proof permits the ack.
	finishCtx, cancelFinish := context.WithTimeout(ctx, job.StatementTimeout)
	defer cancelFinish()
	grace := time.AfterFunc(openRowsGrace, markLost)
	proof, err := tx.db.Finish(finishCtx, group[0].index, ok, messages[0].result)
	group[0].prove(proof)
	grace.Stop()
	tx.noteTxUse(ctx, messages[0], run)
	switch write, isOfWrite := errors.AsType[*driver.QueuedWriteError](err); {
	case isOfWrite:
		rolledBack = write
		return tx.queuedWriteFailed(handlerRun{err: write, cause: run.cause})
	case errors.Is(err, ErrYielded): // The store reports a lock timeout even if the handler replaced the error.
		rolledBack = err
		tx.event.Yielded = true
		tx.carryOver(group[0])
		return nil
	case !ok:
		return tx.handlerFailed(ctx, group, run, err)
	case err != nil:
		rolledBack = err
		return tx.finishFailed(ctx, group, run, err)
	}
	if rolledBack = tx.finishBulk(finishCtx, group, messages); rolledBack != nil {
		return &txError{stage: stageHandler, err: rolledBack}
	}
	tx.after.Pending = append(tx.after.Pending, pending...)
	for i, t := range group {
		// During a change of the key function, keep the message's previous key too.
		rolledBack = tx.keepAliasRow(finishCtx, t, messages[i].result)
		if rolledBack != nil {
			return rolledBack
		}
	}
	tx.succeeded(group, messages, run.err, from.Run.TakeBacks())
	return nil
}

// finishBulk finishes the messages after the first of a bulk handler's group, which have succeeded with that one.
func (tx *transaction) finishBulk(ctx context.Context, group []*task, messages []*Message) error {
	for i := 1; i < len(group); i++ {
		proof, err := tx.db.Finish(ctx, group[i].index, driver.RunSucceeded, messages[i].result)
		group[i].prove(proof)
		if err != nil {
			return err
		}
	}
	return nil
}

// succeeded sets the results of a group whose writes stay in the transaction. returned is what the handler has
// returned: nil or a Skip. takeBacks has the names of the TakeBack wrappers that the run has passed through.
func (tx *transaction) succeeded(group []*task, messages []*Message, returned error, takeBacks string) {
	skipped, skip := skipReason(returned)
	for i, t := range group {
		t.finish(result{outcome: FirstAttempt, ran: true, value: messages[i].result, skipped: skipped})
		if skip {
			tx.db.Notes().Skipped(t.index, skipped)
		}
		if takeBacks != "" {
			tx.db.Notes().HandledWith(t.index, takeBacks)
		}
		if tx.engine.isKeyedJob() {
			tx.db.Notes().RanJob(t.index, t.message)
		}
	}
}

// afterLoss arranges for lost to be called when the delivery of one of the tasks is lost, that is, when the broker may
// have given its message to another process. stop ends that watch.
func afterLoss(tasks []*task, lost func()) (stop func()) {
	var watched []<-chan struct{} // The deliveries of a partition share a context.
	var stops []func() bool
	for _, t := range tasks {
		if t.delivery != nil && !slices.Contains(watched, t.delivery.Context().Done()) {
			watched = append(watched, t.delivery.Context().Done())
			stops = append(stops, context.AfterFunc(t.delivery.Context(), lost))
		}
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// newMessages returns the arguments for one run of the handler.
func newMessages(tasks []*task) []*Message {
	values := make([]Message, len(tasks))
	pointers := make([]*Message, len(tasks))
	for i, t := range tasks {
		values[i] = Message{
			Message:    *cmp.Or(t.payload, t.message),
			Consumer:   t.claim.Consumer,
			Tenant:     t.claim.Tenant,
			MessageKey: t.claim.MessageKey,
			Attempt:    t.retry.failures + 1,
			EventTime:  t.claim.EventTime,

			delivered:   t.message,
			fingerprint: t.claim.Fingerprint,
		}
		if t.previous != nil {
			values[i].previousKey = t.previous.key
		}
		pointers[i] = &values[i]
	}
	return pointers
}

// invoke runs the handler in another goroutine, so that the consumer can abandon a handler that ignores its context.
func (tx *transaction) invoke(ctx context.Context, handlerTx any, messages []*Message) handlerRun {
	eng := tx.engine
	done := make(chan error, 1)
	running := eng.health.handlerStarted(messages)
	tx.goHandler(func() {
		err := errGoexit // unless the handler returns
		defer func() {
			eng.health.handlerEnded(running, err == nil)
			done <- err
		}()
		err = protect(func() error { return eng.handler(ctx, handlerTx, messages) })
	})
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		select {
		case err = <-done:
		case <-time.After(abandonGrace):
			eng.health.handlerAbandoned(running)
			return handlerRun{err: context.Cause(ctx), cause: context.Cause(ctx), abandoned: true}
		}
	}
	return handlerRun{err: err, cause: context.Cause(ctx)}
}

// goHandler starts a handler's goroutine. Run waits for that goroutine when it stops. Process leaves an abandoned
// handler running.
func (tx *transaction) goHandler(handler func()) {
	if tx.shared == nil {
		go handler()
		return
	}
	tx.shared.handlers.start(handler)
}

var errGoexit error = &PanicError{Value: "the handler called runtime.Goexit"}

// handleBulk runs a bulk handler once for all new messages, if there are any.
func (tx *transaction) handleBulk(ctx context.Context, bulk []*task) error {
	if len(bulk) == 0 {
		return nil
	}
	if err := tx.handle(ctx, bulk); err != nil {
		return err
	}
	for _, t := range tx.tasks {
		if t.leader != nil && t.result.kind == resultPending && !tx.lanes.blocked[t.lane()] {
			tx.copyLeader(t)
		}
	}
	return nil
}

// withCause returns the handler's context, which tells the outbox which message is being handled in handlerTx. For
// several messages of a bulk handler, it has no message key, and has a tenant only if all the messages share it.
func (tx *transaction) withCause(ctx context.Context, handlerTx any, messages []*Message) context.Context {
	m := messages[0]
	from := handling.Cause{Tenant: m.Tenant, Consumer: m.Consumer, Logger: tx.engine.cfg.Logger, Stopping: tx.stopping()}
	switch {
	case len(messages) == 1:
		from.MessageKey = m.MessageKey
		from.Headers = m.Headers
	case slices.ContainsFunc(messages, func(other *Message) bool { return other.Tenant != m.Tenant }):
		from.Tenant = ""
	}
	return handling.WithRun(ctx, from, handlerTx, tx.engine.setup.identity, func(tenant, key string) (handling.Origin, bool) {
		i := slices.IndexFunc(messages, func(m *Message) bool { return m.MessageKey == key && m.Tenant == tenant })
		if i < 0 {
			return handling.Origin{}, false
		}
		return tx.engine.keys.origin(messages[i])
	})
}

// noteTxUse records whether the handler has used its transaction, so that the consumer can warn of a handler that never
// does. A run that failed or returned Skip is no sign of that, because it may have had no reason to use the
// transaction.
func (tx *transaction) noteTxUse(ctx context.Context, m *Message, run handlerRun) {
	switch watch := &tx.engine.unusedTx; {
	case watch.Ended():
	case !tx.db.Notes().TxUnused():
		watch.End()
	case run.err != nil:
	case m.Attempt > 1: // The retry may already have repeated writes, so the warning comes at once.
		watch.Warn(ctx, tx.engine.cfg.Logger, tx.engine.name)
	default:
		watch.Unused(ctx, tx.engine.cfg.Logger, tx.engine.name)
	}
}

// handlerFailed handles a run that returned an error. rollbackErr is the error of rolling it back.
func (tx *transaction) handlerFailed(ctx context.Context, group []*task, run handlerRun, rollbackErr error) error {
	switch {
	case tx.engine.policy.isDatabaseError(run.err) && !errors.Is(rollbackErr, ErrTxEnded):
		return &txError{stage: stageHandler, err: run.err}
	case rollbackErr != nil:
		return tx.broken(group, run, rollbackErr)
	}
	return tx.rolledBack(ctx, group, run)
}

// finishFailed handles a run that returned nil, but whose work the store could not keep.
func (tx *transaction) finishFailed(ctx context.Context, group []*task, run handlerRun, err error) error {
	switch {
	// ErrSwallowed means that the handler has ignored a failed statement. Any other error leaves the transaction
	// unusable.
	case !errors.Is(err, ErrSwallowed):
		return tx.broken(group, run, err)
	case tx.engine.store.Classify(err) != driver.ClassMessage:
		return &txError{stage: stageHandler, err: err}
	}
	return tx.rolledBack(ctx, group, handlerRun{err: err, cause: run.cause})
}

// rolledBack handles a failed run whose writes have been undone. It blocks the lanes of the group, so that no later
// message overtakes a failed one. A run that a stop or a lost delivery has interrupted uses no attempt. A failed run of
// several messages fails the whole transaction, and they then run one by one. If rolledBack returns nil, the
// transaction can continue with other messages.
func (tx *transaction) rolledBack(ctx context.Context, group []*task, run handlerRun) error {
	for _, t := range group {
		tx.lanes.blocked.add(t.lane())
	}
	switch {
	case run.interrupted():
		for _, t := range group {
			if t.lost() {
				t.leave(resultLost)
			}
		}
		return nil
	case len(group) > 1:
		return &txError{stage: stageHandler, err: run.err}
	// The handler has tried to decode a form as JSON. It runs again with the form's JSON payload, without using an
	// attempt.
	case group[0].switchToPayload(run.err):
		tx.carryOver(group[0])
		return nil
	}
	return tx.attemptFailed(ctx, group[0], run.errWithCause())
}

// attemptFailed records a failed attempt of t. It parks the message (stores it for a later retry or as a dead letter),
// unless the next attempt comes soon enough to wait in memory.
func (tx *transaction) attemptFailed(ctx context.Context, t *task, err error) error {
	err = tx.engine.policy.judge(ctx, t, err)
	tx.admission.attemptFailed = true
	request, _ := tx.engine.policy.nextAttempt(t, t.failuresWith(err), err)
	switch {
	// The message waits in memory, or this transaction cannot park it: it belongs to Process, or to a repair, which
	// rolls back as a whole.
	case request == nil || !tx.canPark() || t.repair != nil:
		t.fail(result{err: err, ran: true})
		return nil
	case request.reason == ReasonAttempts && tx.event.Claimed > 1 && len(tx.tasks) > 1:
		// An earlier handler may have left the cause in the transaction, such as a temporary
		// table or a cursor. So the last attempt runs alone.
		t.isolate()
		return nil
	}
	t.countFailure(err)
	t.requestPark(request)
	return tx.park(ctx, t, request)
}

// broken returns the error for a run after which the transaction is unusable. If the handler has caused that, the error names its
// messages as the culprits.
func (tx *transaction) broken(group []*task, run handlerRun, err error) error {
	failed := &txError{stage: stageHandler, err: err}
	switch t := group[0]; {
	// The handler has committed or rolled back by itself, so its writes may be stored.
	case errors.Is(err, ErrTxEnded):
		for _, t := range group {
			t.fail(result{ran: true, err: err, reason: ReasonEffectsUnknown})
		}
		failed.culprits = group
	case len(group) > 1:
	case run.interrupted():
		if t.lost() {
			t.leave(resultLost)
			failed.culprits = group
		}
	case run.cause != nil, isContextError(run.err), tx.engine.policy.isMisuse(err):
		// The handler's timeout or its own context closed the connection, or the handler misused the
		// connection.
		t.fail(result{ran: true, err: cmp.Or(run.errWithCause(), err)})
		failed.culprits = group
	}
	return failed
}
