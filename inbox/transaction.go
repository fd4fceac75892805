package inbox

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/batchsize"
	"github.com/ackafter/ackafter/inbox/internal/job"
	"github.com/ackafter/ackafter/inbox/internal/pause"
	"github.com/ackafter/ackafter/inbox/internal/txn"
	"github.com/ackafter/ackafter/internal/handling/abilities"
	"github.com/ackafter/ackafter/internal/handling/aftercommit"
	"github.com/ackafter/ackafter/internal/primitives/chans"
	"github.com/ackafter/ackafter/internal/source/checkpoint/checkpointdb"
)

// beginMargin is how long Begin may take beyond its wait for keys.
const beginMargin = 10 * time.Second

// transaction claims and handles some messages in one database transaction. It sets the result of
// each task, which counts if run returns nil.
type transaction[Tx any] struct {
	consumer *Consumer[Tx]
	tasks    []*task
	handlers *sync.WaitGroup

	// canPark is false in Process, which reports failures to its caller instead.
	canPark bool
	// lookupOnly: no handler runs. New messages wait for the next transaction.
	lookupOnly bool
	// maybeStored: if the message is already stored, its key is not worth a long wait.
	maybeStored bool
	// onlyStores: the messages are the events of a request, and all are to be parked.
	onlyStores bool
	// splitFromBatch: the message's batch timed out on its keys, and the rest of the batch runs next.
	splitFromBatch bool
	// countsLanes: the claim checks the limits of its lanes, see laneLimit.
	countsLanes bool

	ticket  pause.Ticket
	refused bool // the gate has kept a handler from starting after all
	failed  bool // an attempt has failed
	// connectionRefused: see pause.Gate.AtConnectionLimit.
	connectionRefused bool
	// sealedEarly: a claimed message could not run, see driver.Sealer. Smaller batches would claim fewer keys in vain.
	sealedEarly bool

	// Only Run sets these.
	items     []*item         // of tasks
	stopping  <-chan struct{} // closed when no further handler may start
	batchSize *batchsize.Controller
	keyWait   *keyWaitPolicy
	worker    *worker[Tx] // may begin its next transaction with this COMMIT
	// awaitReport is runner.awaitReport.
	awaitReport func()

	// planClaims sets these.
	claims    txn.Claims
	unclaimed laneSet // lanes whose last messages have no claim

	db      *txn.Txn[Tx] // set before run if it began with the previous COMMIT
	blocked laneSet      // lanes in which nothing more may run
	waiting laneSet      // lanes in which a message was parked as ParkedWaiting
	opened  time.Time
	event   BatchEvent
	after   aftercommit.Work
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

// run claims, handles and commits. It returns nil or a *txError. Handlers get ctx.
func (tx *transaction[Tx]) run(ctx context.Context) error {
	tx.event = BatchEvent{Consumer: tx.consumer.name, Size: len(tx.tasks)}
	if tx.batchSize != nil {
		tx.event.Limit = tx.batchSize.Size()
	}
	tx.event.Err = tx.execute(ctx)
	notify(ctx, tx.consumer.cfg.Hooks, OnBatch.OnBatch, tx.event)
	if tx.refused {
		tx.consumer.gate.ReadIfOutdated(ctx)
	}
	return tx.event.Err
}

func (tx *transaction[Tx]) execute(ctx context.Context) error {
	start := time.Now()
	for _, t := range tx.tasks {
		t.start = start
	}
	for tx.db == nil {
		fenced, err := tx.withFence(ctx)
		if err != nil {
			return err
		}
		tx.planClaims()
		if tx.claims.Len() == 0 && !tx.hasKeyless() {
			return nil // Every message is lost, recalled or redriven.
		}
		if err := tx.begin(fenced); err != nil && !errors.Is(err, checkpointdb.ErrServerChanged) {
			return err
		}
	}
	defer tx.db.Abort()
	tx.opened = time.Now()
	tx.event.Claim = tx.opened.Sub(start)

	err := tx.handleAll(ctx)
	commitStart := time.Now()
	tx.event.Handlers = commitStart.Sub(tx.opened)
	if err != nil {
		return err
	}

	err = tx.commit(ctx)
	tx.event.Commit = time.Since(commitStart)
	tx.resolveAfterCommit(ctx, err)
	if err != nil {
		for _, t := range tx.tasks {
			t.commitUnknown = true
		}
		return &txError{stage: stageCommit, err: err}
	}
	tx.noteCommit()
	return nil
}

func (tx *transaction[Tx]) begin(ctx context.Context) error {
	start := time.Now()
	wait := tx.chooseKeyWait()
	beginCtx, cancel := context.WithTimeout(ctx, wait+beginMargin)
	defer cancel()
	db, err := txn.Begin(beginCtx, tx.consumer.store, tx.claims, tx.options(wait))
	took := time.Since(start)
	tx.consumer.notePool(ctx, err)
	if tx.keyWait != nil && len(tx.tasks) == 1 {
		tx.keyWait.note(wait, took, err)
	}
	if err != nil {
		failure := &txError{stage: stageBegin, err: err, timedOut: beginCtx.Err() != nil && ctx.Err() == nil}
		if keyWaitExpired(wait, took, err) && wait < tx.consumer.cfg.LockTimeout {
			failure.shortWait = wait
		}
		return failure
	}
	tx.db = db
	if found := tx.consumer.can.NewFindings(db.Optional()); found != nil {
		tx.consumer.logFindings(ctx, found)
	}
	return nil
}

func (tx *transaction[Tx]) options(wait time.Duration) driver.BeginOptions {
	o := driver.BeginOptions{LockTimeout: wait, IgnoreParked: !tx.canPark, ReportDiscarded: true}
	o.Brief = tx.canPark && tx.consumer.cfg.PreviousKey == nil // With Brief, the store does not read the key-change label.
	if p := tx.tasks[0].previous; p != nil && p.ignoresTwin && len(tx.tasks) == 1 {
		o.IgnoreParked = true
	}
	if timeout := tx.consumer.cfg.HandlerTimeout; timeout > 0 {
		o.IdleTimeout = timeout + idleMargin
	}
	if tx.canPark {
		o.Order = tx.consumer.order()
	}
	if !tx.countsLanes {
		o.Order.MaxWaiting = 0
		o.Order.MaxWaitingBytes = 0
	}
	if len(tx.tasks) > 1 && !tx.onlyStores {
		o.YieldAfter = tx.batchSize.YieldAfter()
	}
	return o
}

// handleAll goes through the messages in their order, and runs the handler for the new ones.
func (tx *transaction[Tx]) handleAll(ctx context.Context) error {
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
		if tx.consumer.bulk {
			bulk = append(bulk, t)
		} else if err := tx.handle(ctx, tx.tasks[i:i+1]); err != nil {
			return err
		}
	}
	if len(bulk) == 0 {
		return nil
	}
	if err := tx.handle(ctx, bulk); err != nil {
		return err
	}
	for _, t := range tx.tasks {
		if t.leader != nil && t.result.kind == resultPending && !tx.blocked[t.lane()] {
			tx.copyLeader(t)
		}
	}
	return nil
}

// isFull reports whether the transaction has to end before another handler runs.
func (tx *transaction[Tx]) isFull(ctx context.Context) bool {
	isStopping := chans.IsClosed(tx.stopping) || ctx.Err() != nil
	if isStopping || tx.lookupOnly || tx.event.Yielded || tx.isSealed() {
		return true
	}
	if tx.event.Claimed == 0 {
		return false
	}
	outOfTime := tx.consumer.cfg.BatchTime > 0 && time.Since(tx.opened) > tx.consumer.cfg.BatchTime
	return tx.event.Claimed >= tx.batchSize.Size() || outOfTime
}

func (tx *transaction[Tx]) isSealed() bool {
	return abilities.Sealed(tx.db.Optional(), tx.event.Claimed > 0)
}

// park stores t in the parked table. It happens under the claim, so a message cannot be both parked
// and handled.
func (tx *transaction[Tx]) park(ctx context.Context, t *task, r *parkRequest) error {
	ctx, cancel := context.WithTimeout(ctx, job.StatementTimeout)
	defer cancel()
	r = t.limitReplay(r)
	proof, err := tx.writeParked(ctx, t, r)
	switch {
	case t.fromParked() && errors.Is(err, ErrNotFound):
		t.result = result{kind: resultLost}
		tx.blocked.add(t.lane())
		return nil
	case err != nil:
		return &txError{stage: stageHandler, err: fmt.Errorf("park: %w", err)}
	}
	if t.previous != nil && t.previous.parksUnderNewKey {
		if err := tx.keepMarker(ctx, t, nil); err != nil {
			return err
		}
	}
	if r.state != driver.ParkedDiscarded { // The caller has another proof for a row that it discards.
		t.proof = proof
	}
	t.result = result{kind: resultDone, outcome: WasParked, reason: r.reason, err: r.err, after: r.after}
	if r.state == driver.ParkedDead {
		t.result.outcome = Dead
	}
	order := tx.consumer.order()
	blocksAsDead := r.state == driver.ParkedDead && order.BlockedByDead
	blocksAsRetry := r.state == driver.ParkedRetry && order.Keep
	if blocksAsDead || blocksAsRetry {
		tx.blocked.add(t.lane())
	}
	return nil
}

func (tx *transaction[Tx]) writeParked(ctx context.Context, t *task, r *parkRequest) (txn.Proof, error) {
	if t.replayID() != "" {
		return tx.parkReplayed(ctx, t, r)
	}
	return tx.db.Park(ctx, t.message, t.index, tx.parkedRow(t, r))
}

func (tx *transaction[Tx]) parkedRow(t *task, r *parkRequest) driver.Parked {
	p := t.parkedRow(r)
	// A dead letter's copy that itself becomes a dead letter is not copied again, because that could
	// loop.
	p.Copy = r.state == driver.ParkedDead && tx.consumer.copier != nil && tx.consumer.copiedFrom(t.message) == 0
	return p
}

// commit commits. If a message was handled alone, the next one's transaction may begin in the same
// round trip.
func (tx *transaction[Tx]) commit(ctx context.Context) error {
	if !tx.after.Empty() { // The next transaction would hold the connection during that work.
		return tx.db.Commit(ctx)
	}
	// The next message may be of the same lane, and must not overtake one that has failed.
	succeeded := tx.tasks[0].result.ran && tx.tasks[0].result.kind == resultDone
	ranAloneInWorker := tx.worker != nil && len(tx.tasks) == 1 && succeeded
	needsLaneCount := ranAloneInWorker && tx.countsLanes && !tx.worker.runner.laneLimit.exact()
	if !ranAloneInWorker || tx.consumer.cfg.PreviousKey != nil || needsLaneCount {
		return tx.db.Commit(ctx)
	}
	return tx.worker.commitAndBegin(ctx, tx, tx.options(min(tx.consumer.cfg.LockTimeout, shortKeyWait)))
}

// sample describes the committed transaction for the batch size controller.
func (tx *transaction[Tx]) sample() batchsize.Sample {
	e := &tx.event
	s := batchsize.Sample{Limit: e.Limit, Taken: e.Size, Messages: e.Claimed, Yielded: e.Yielded || tx.sealedEarly, Handlers: e.Handlers, Overhead: e.Claim + e.Commit}
	// A slow bulk handler keeps its batch size: smaller batches would only call it more often.
	s.MayBeSlow = tx.consumer.bulk || tx.consumer.cfg.BatchTime <= 0
	return s
}
