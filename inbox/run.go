package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/loop/catchup"
	"github.com/ackafter/ackafter/internal/loop/job"
	"github.com/ackafter/ackafter/internal/loop/lanes"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/registration"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sourcelink"
)

// This file has the life cycle of one call of Run: its start, its goroutines and its stop.

// consume implements Consumer.Run.
//
// It stops in three steps, each with a context. receiveCtx ends when the stop begins, and no further message starts.
// workCtx ends after Config.ShutdownTimeout at the latest, and cancels the handlers that still run. handlingCtx ends
// once the workers have finished, and ends the heartbeats.
func consume(ctx context.Context, eng *engine, src broker.Source) (err error) {
	if primitives.IsNil(src) {
		return errors.New("inbox: run: source must not be nil")
	}
	// Make the other users of the pool leave a connection free for this consumer.
	eng.store.ExpectPart(eng.name, driver.BackgroundPart)
	workCtx, stopWork := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stopWork(nil)
	receiveCtx, stopReceiving := context.WithCancelCause(ctx)
	defer stopReceiving(nil)
	r := newRunner(receiveCtx, workCtx, stopReceiving, eng, src)
	eng.health.runStarted(r.health)
	defer func() { eng.health.runEnded(r.health, err) }()
	defer r.guard.Close(ctx)

	source := health.Describe(receiveCtx, src)
	eng.report.noteSource(source)
	// inputs are the source's group, topics or queues. The start compares them with those that earlier starts have
	// stored.
	inputs := registration.OfSource(source)
	defer eng.setup.registration.Runs(inputs)()
	in := &receiver{runner: r}
	in.leaveGroupWithoutDatabase()
	if err := r.waitForDatabase(inputs); err != nil {
		stopReceiving(nil)
		r.goroutines.Wait()
		r.closeSource()
		return err
	}
	handlingCtx, endHandling := context.WithCancel(context.WithoutCancel(ctx))
	defer endHandling()
	if r.jobs.poller != nil {
		eng.pollers.Store(r.jobs.poller, nil)
		defer eng.pollers.Delete(r.jobs.poller)
	}
	r.startJobs(handlingCtx)
	// The stop also waits for webhook requests whose work continues after their response.
	awaitRequests := eng.lateRequests.accept(workCtx)
	// Through the keeper, a Kafka source stores its offsets in the database, to rewind to them after a failover.
	keeper, endKeeping := eng.watch.Keep(receiveCtx)
	defer endKeeping()
	r.link.Keeper = keeper
	r.goroutines.Go(func() { in.receive(receiveCtx) })
	r.handlers.keep(eng.cfg.Workers)
	// Other processes must know of this Run before it starts a handler; see heldrows.go.
	r.heldRows.awaitFirstHeartbeat(receiveCtx)
	var workers sync.WaitGroup
	for range eng.cfg.Workers {
		workers.Go((&worker{runner: r}).run)
	}
	if eng.harness != nil {
		eng.harness.Running(eng.name, linkedLoop{r})
	}

	<-receiveCtx.Done()
	if eng.cfg.ShutdownTimeout > 0 {
		grace := time.AfterFunc(eng.cfg.ShutdownTimeout, func() { stopWork(errHardStop) })
		defer grace.Stop()
	} else {
		// Do not use a timer of zero here: two such timers at once in a synctest bubble can crash the race detector.
		stopWork(errHardStop)
	}
	workers.Wait()
	awaitRequests()
	endHandling()
	r.goroutines.Wait()
	stopWork(errHardStop)
	r.nack(r.queue.Close())
	r.jobs.poller.Close(ctx, eng.cfg.AckTimeout)
	r.closeSource()
	r.jobs.duplicates.Save(ctx)
	if !r.handlers.stop(abandonGrace) {
		r.log.LogAttrs(ctx, slog.LevelError, "inbox: stopped while a handler that ignores its context still runs")
	}
	return r.failure()
}

// failure returns the error that has stopped Run, or nil.
func (r *runner) failure() error {
	if fatal, ok := errors.AsType[*fatalError](context.Cause(r.receiveCtx)); ok {
		return fatal.err
	}
	return nil
}

// bulkShare limits how finely the workers of a bulk handler divide the ready messages: a worker may take
// BatchSize/bulkShare messages even if that is more than its fair share. Smaller shares would not help, because a
// transaction for a few messages costs as much as one for a single message.
const bulkShare = 8

// newQueue returns the Run's in-memory queue. With Config.WorkersPerTenant, it limits the workers of each tenant. A
// batch then has only one tenant. The same holds on a sharded database, so that a batch commits on one server.
func newQueue(eng *engine) *lanes.Queue[*task] {
	limits := lanes.Limits{Items: eng.cfg.MaxInFlight, Bytes: eng.cfg.MaxInFlightBytes, PerGroup: eng.cfg.WorkersPerTenant}
	if eng.bulk {
		limits.Least = eng.cfg.BatchSize / bulkShare
	}
	q := lanes.New(eng.cfg.Workers, limits, func(t *task) context.Context { return t.delivery.Context() })
	if eng.cfg.WorkersPerTenant > 0 {
		q.Group = func(t *task) string { return t.claim.Tenant }
		q.Apart = func(a, b *task) bool { return a.claim.Tenant != b.claim.Tenant }
	} else {
		q.Apart = func(a, b *task) bool { return a.claim.Tenant != b.claim.Tenant && eng.store.Sharded() }
	}
	return q
}

// runner is the state of one Run. Its receiver fills the queue, and its workers empty it.
type runner struct {
	runState
	engine *engine
	src    broker.Source
	link   *sourcelink.Link // to src, or to the sources that src wraps
	log    *slog.Logger     // has the consumer's name

	stopReceiving context.CancelCauseFunc // cancels receiveCtx
	workCtx       context.Context         // is canceled ShutdownTimeout after receiveCtx

	queue      *lanes.Queue[*task]
	parked     *parkedFeed
	jobs       jobHandles
	health     *runHealth
	goroutines sync.WaitGroup

	// These decide what follows a failure.
	blame      blameTracker    // tells whether the database or a message has caused it
	rejections rejections      // tells a wrong configuration from an outage
	guard      *job.CrashGuard // finds messages that kill the process; nil if it is off

	laneRule intake.Verifier // checks that the source assigns lanes (ordering groups) by the rule that it has reported
}

func newRunner(receiveCtx, workCtx context.Context, stopReceiving context.CancelCauseFunc, eng *engine, src broker.Source) *runner {
	r := &runner{
		engine: eng, src: src, link: sourcelink.New(src), log: eng.cfg.Logger.With(slog.String("consumer", eng.name)),
		stopReceiving: stopReceiving, workCtx: workCtx, queue: newQueue(eng),
	}
	r.receiveCtx = receiveCtx
	r.batchSize = lanes.NewBatchSizer(eng.cfg.BatchSize)
	r.onCommit = r.committed
	r.laneLimit.parking = &eng.cfg.Parking
	r.keyWait.limit = eng.cfg.LockTimeout
	r.offerPacing()
	r.link.Sharer = sharer{r}
	r.health = &runHealth{stopping: receiveCtx, queue: r.queue, source: src, link: r.link, maxBytes: eng.cfg.MaxInFlightBytes}
	if lender, ok := src.(broker.Lender); ok {
		r.health.lends = lender.Lends()
	}
	r.guard = r.newCrashGuard()
	r.parked = &parkedFeed{engine: eng, queue: r.queue, blame: &r.blame}
	r.jobs = r.newJobHandles()
	r.parked.poller = r.jobs.poller
	r.progress = &progress{source: src, queue: r.queue, tracker: catchup.Tracker{Window: eng.cfg.Retention}, recorder: r.newRecorder()}
	r.heldRows = newHeldRows(eng.definition, &eng.heartbeatEpoch, r.jobs.heartbeatNow)
	return r
}

// fatalError is the cause with which receiveCtx is canceled after a failure. Run then returns err.
type fatalError struct{ err error }

func (e *fatalError) Error() string { return e.err.Error() }

// fail stops Run with an error.
func (r *runner) fail(err error) {
	r.stopReceiving(&fatalError{fmt.Errorf("inbox: consumer %q: %w", r.engine.name, err)})
}

// waitForDatabase checks the tables and registers the consumer, retrying while the database is unavailable. inputs are
// the group, topics or queues of the source. It returns nil if Run stops first.
func (r *runner) waitForDatabase(inputs []driver.Binding) error {
	timeout := job.ProbeTimeout
	for n := 1; ; n++ {
		ctx, cancel := context.WithTimeout(r.receiveCtx, timeout)
		err := r.engine.setup.prepareToRun(ctx, inputs)
		if err == nil {
			err = r.progress.recorder.Start(ctx)
		}
		cancel()
		switch {
		case err == nil:
			r.engine.gate.Committed()
			r.guard.Start(r.receiveCtx)
			return nil
		// The start was rejected, but another consumer or source has since started in this process and may resolve
		// that.
		case r.engine.setup.registration.AwaitCompany(r.receiveCtx, err):
			n--
			continue
		case r.receiveCtx.Err() != nil:
			return nil //nolint:nilerr // The stop has interrupted the call.
		// A first start searches the stored keys, which needs more time. That is no outage.
		case errors.Is(err, registration.ErrSlow):
			timeout = min(4*timeout, time.Hour)
			r.log.LogAttrs(r.receiveCtx, slog.LevelWarn, "inbox: the start is delayed", slog.Any("error", err), slog.Duration("next_limit", timeout))
			n--
			continue
		// Waiting will not help: the setup is wrong, or the database keeps rejecting the login or the SQL.
		case driver.IsSetupError(err), r.rejections.lasting(err):
			return err
		case n == 1:
			r.engine.gate.DatabaseFailed(err)
		default:
			r.engine.gate.Remind(err)
		}
		if !retry.Sleep(r.receiveCtx, pause.ProbeDelay(n)) {
			return nil
		}
	}
}

// ackContext returns the context for acks and nacks, which a stop does not cancel.
func (r *runner) ackContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(r.workCtx), r.engine.cfg.AckTimeout)
}

func (r *runner) closeSource() {
	ctx, cancel := r.ackContext()
	defer cancel()
	if err := r.src.Close(ctx); err != nil {
		r.log.LogAttrs(ctx, slog.LevelWarn, "inbox: closing the source failed: the last acked messages may be redelivered as replays", slog.Any("error", err))
	}
}

// consumeParked implements Consumer.RunParked.
func consumeParked(ctx context.Context, eng *engine) error {
	eng.store.ExpectPart(eng.name, driver.RequestPart)
	return consume(ctx, eng, &emptySource{closed: make(chan struct{})})
}

// perWorker is the minimum number of messages that a Run with pacing holds for each worker: one to run, and one to run
// next.
const perWorker = 2

// offerPacing lets the source turn on pacing, unless the user has set Config.MaxInFlight. With pacing, a Run takes only
// the messages that it can start soon, and leaves the rest to other processes that read the same queue. See
// lanes.Queue.Pace.
func (r *runner) offerPacing() {
	cfg := r.engine.cfg
	if !r.engine.given.mayPace {
		return
	}
	least := perWorker * cfg.Workers
	if r.engine.bulk {
		least = max(least, cfg.Workers*cfg.BatchSize)
	}
	demand := func() sourcelink.Demand {
		runnable, blocked, fitting := r.queue.Wanted()
		return sourcelink.Demand{Runnable: runnable, Least: least, Blocked: blocked, Fitting: fitting}
	}
	// A source that wants pacing calls these functions, which it finds in the context of Receive.
	r.link.SetRoundTrip = r.queue.SetRoundTrip
	r.link.BeginPacing = func(leastRequest int) func() sourcelink.Demand {
		r.queue.Pace(least, leastRequest)
		return demand
	}
}

// committed is called right after COMMIT, for each message that the transaction has finished or parked.
func (r *runner) committed(t *task) {
	r.blame.committed(t)
	r.engine.health.shortage.committed(t)
	r.wakeCopier(t)
	r.countDuplicate(t)
}

// wakeCopier wakes the job that publishes copies of dead letters, if t has just become a dead letter.
func (r *runner) wakeCopier(t *task) {
	if t.result.becameDead {
		r.jobs.copier.Wake()
	}
}

// countDuplicate adds a duplicate to the counts of Config.RecordReplays. Duplicates that arrived while a message was
// parked are counted in its parked row, and are added here once it has run.
func (r *runner) countDuplicate(t *task) {
	if t.row != nil && (t.result.outcome == FirstAttempt || t.result.outcome == Replay) {
		r.jobs.duplicates.AddEarlier(t.claim.Key, t.row.Duplicates)
	}
	if t.result.outcome != Replay || t.isRepair() {
		return
	}
	key := t.claim.Key
	if t.previous != nil && t.result.first != nil {
		key = t.result.first.Key // The row may be that of the previous key.
	}
	r.jobs.duplicates.Add(key, t.delivery, t.result.first, t.retry.commitUnknown || t.fromParked())
}

// nack returns unhandled messages to their source.
func (r *runner) nack(tasks []*task) {
	ctx, cancel := r.ackContext()
	defer cancel()
	for _, t := range tasks {
		if err := t.delivery.Nack(ctx, 0); err != nil && !errors.Is(err, broker.ErrLost) {
			r.engine.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "inbox: nack failed: the broker will redeliver the message",
				append(r.engine.report.attrs(t), slog.Any("error", err))...)
		}
	}
}

// nackRevoked nacks the queued messages that the source has asked back and that no worker has taken. So a rebalance
// waits only for running handlers.
func (r *runner) nackRevoked() {
	if tasks := r.queue.Remove((*task).revoked); len(tasks) > 0 {
		r.log.LogAttrs(r.workCtx, slog.LevelDebug, "inbox: the source recalled messages that had not started", slog.Int("messages", len(tasks)))
		r.nack(tasks)
	}
}
