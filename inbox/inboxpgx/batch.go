package inboxpgx

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// batch implements driver.Batch: one transaction in which the keys of one or more messages are claimed and their
// handlers run. The ledger tracks the state of each message (an entry), and checks that calls come in a valid order.
// The other fields track the state of the connection. A run is one call of a handler.
type batch struct {
	transaction

	ledger    sqlstore.Ledger
	pooled    pooledConn
	savepoint savepoint
	queued    writeQueue // the writes of a successful run that go with COMMIT
	tx        pgx.Tx     // only for large objects; nil until a handler asks for them

	claimUndone bool // a single message's run was rolled back together with its claim
	holdsWork   bool // a successful run has sent statements, so the transaction holds its locks
	txUsed      bool // a run may have sent a statement
	deallocated bool // a handler may have dropped prepared statements
	sealed      bool // a handler may have changed settings, see Sealed

	mu    sync.Mutex
	phase phase
	run   *handlerTx // nil between runs
}

// phase says who uses the connection.
type phase int

const (
	idle    phase = iota // nothing is using it
	busy                 // a method of the batch is using it
	running              // a handler is using it
	ended                // the batch has been committed or aborted
)

// errEnded is returned for any use after Commit or Abort.
var errEnded = errors.New("the batch has ended")

// cancelTimeout limits the request that cancels the statement of an abandoned handler.
const cancelTimeout = time.Second

// newBatch takes over the transaction of a successful claim. If the claim has found only duplicates, it has already
// rolled back, and the batch has no open transaction.
func newBatch(pooled pooledConn, a *claimAttempt) *batch {
	b := &batch{transaction: a.transaction, pooled: pooled, savepoint: a.savepoint()}
	b.guarded = a.guarded && !a.rolledBack
	b.single = a.single && !a.rolledBack
	b.ledger = sqlstore.NewLedger(a.entries, a.set.order, func(n int) *driver.Claim { return &a.set.claims[a.set.order[n]] })
	b.ledger.Resume(a.set.resumed)
	return b
}

// savepoint returns the state of the handler's savepoint after the claim. The claim has set it, except on the fast path
// for one message (see single.go), and unless the transaction is rolled back.
func (a *claimAttempt) savepoint() savepoint {
	if a.rolledBack || a.single {
		return savepoint{conn: a.conn, store: a.store, state: absent}
	}
	return savepoint{conn: a.conn, store: a.store, state: clean}
}

// enter reserves the connection for one method call. forbidden is the error, if any, with which the ledger has rejected
// that call. enter returns it, unless the batch has ended.
func (b *batch) enter(forbidden error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.phase == ended:
		return errEnded
	case forbidden != nil:
		return forbidden
	case b.phase == busy:
		return errors.New("another call is using the batch")
	}
	b.phase = busy
	return nil
}

// leave ends the method call that enter began. It frees the connection, or passes it to run if run is not nil. It
// changes nothing if Abort has ended the batch meanwhile.
func (b *batch) leave(to phase, run *handlerTx) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.phase == busy {
		b.phase = to
		b.run = run
	}
}

// end ends the batch, and reports whether it was still open. If so, the caller must release the
// connection.
func (b *batch) end() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	was := b.phase
	b.phase = ended
	return was != ended
}

// Entries implements driver.Batch.
func (b *batch) Entries() []driver.Entry { return b.entries }

// Start implements driver.Batch. It normally sends nothing: a savepoint that the run needs is sent with or just before
// the handler's first statement.
func (b *batch) Start(ctx context.Context, i int) (pgx.Tx, error) {
	tx, err := b.start(ctx, i)
	if err != nil {
		return nil, fmt.Errorf("inboxpgx: start: %w", err)
	}
	return tx, nil
}

func (b *batch) start(ctx context.Context, i int) (pgx.Tx, error) {
	if err := b.enter(cmp.Or(b.ledger.CheckStart(i), b.checkNothingQueued())); err != nil {
		return nil, err
	}
	if err := b.reclaim(ctx); err != nil {
		b.leave(idle, nil)
		return nil, err
	}
	// Once the transaction holds the locks of an earlier handler, this handler may wait only briefly for further locks.
	var lockTimeout time.Duration
	if b.holdsWork {
		lockTimeout = b.options.YieldAfter
	}
	// A single message needs no savepoint, unless an earlier run of it has succeeded, whose writes must survive.
	b.savepoint.plan(b.single && !b.ledger.IsKept(i), lockTimeout)
	run := &handlerTx{
		batch: b, conn: b.conn, savepoint: &b.savepoint, ctx: ctx,
		locks: pgsql.WatchLocks(lockTimeout), whole: pgsql.WatchLocks(lockTimeout),
	}
	run.whole.Sending() // Start to time the whole run.
	b.ledger.StartRun(i)
	b.leave(running, run)
	return run, nil
}

// checkNothingQueued rejects a call whose statements would overtake the writes that wait for COMMIT.
func (b *batch) checkNothingQueued() error {
	if len(b.queued.writes) > 0 {
		return errors.New("a run has queued writes, so only Commit or Abort may follow")
	}
	return nil
}

// Finish implements driver.Batch.
func (b *batch) Finish(ctx context.Context, i int, ok bool, result []byte) error {
	if err := b.finish(ctx, i, ok, result); err != nil {
		return fmt.Errorf("inboxpgx: finish: %w", err)
	}
	return nil
}

func (b *batch) finish(ctx context.Context, i int, ok bool, result []byte) error {
	if err := b.enter(b.ledger.CheckFinish(i)); err != nil {
		return err
	}
	if !b.ledger.IsRunning(i) { // It is part of a bulk run, or a message that the consumer has decided not to run.
		defer b.leave(idle, nil)
		if ok {
			if err := b.reclaim(ctx); err != nil {
				return err
			}
			b.ledger.Keep(i, result)
		}
		return nil
	}
	run := b.run
	if err := run.close(); err != nil {
		// A goroutine of the handler still uses the connection, so Abort must close it.
		b.leave(running, run)
		return err
	}
	defer b.leave(idle, nil)
	b.ledger.EndRun()
	b.txUsed = b.txUsed || run.touched() || run.HasQueued()
	if err := b.endRun(ctx, run, ok); errors.Is(err, driver.ErrYielded) || errors.Is(err, driver.ErrSwallowed) {
		return err
	} else if err != nil {
		return b.ledger.Fail(err)
	}
	// The handler may have changed settings, with SET or unseen through Conn, so no further handler may run.
	if ok && (run.resets.Load() || run.usedConn.Load()) {
		b.sealed = true
	}
	keptWork := ok && run.touched()
	b.holdsWork = b.holdsWork || keptWork
	b.deallocated = b.deallocated || run.deallocates.Load()
	if ok {
		b.queued = run.queue
		b.ledger.Keep(i, result)
	}
	return nil
}

// NewFindings implements driver.Batch. This store finds nothing while it runs.
func (*batch) NewFindings() []driver.Finding { return nil }

// TxUnused implements driver.Batch.
func (b *batch) TxUnused() bool { return !b.txUsed }

// Sealed implements driver.Batch. It reports that no further handler may run in this transaction, because a successful
// run may have changed settings that would apply to the next run. A failed run does not seal the batch, because its
// settings are rolled back with its savepoint.
func (b *batch) Sealed() bool { return b.sealed }

// Skipped implements driver.Batch.
func (b *batch) Skipped(i int, reason string) { b.ledger.Skipped(i, reason) }

// HandledWith implements driver.Batch.
func (b *batch) HandledWith(i int, names string) { b.ledger.HandledWith(i, names) }

// ContinuedWith implements driver.Batch.
func (b *batch) ContinuedWith(i int, names string) { b.ledger.ContinuedWith(i, names) }

// TookBack implements driver.Batch.
func (b *batch) TookBack(i int, rerun *driver.Rerun) { b.ledger.TookBack(i, rerun) }

// RanJob implements driver.BatchNotes.
func (b *batch) RanJob(i int, m *broker.Message) { b.ledger.RanJob(i, m) }

// endRun keeps or undoes the writes of a run whose handler has returned. ok says that the handler has succeeded.
//
// A run that panicked is rolled back like any failed run, and the connection stays in use. That is safe, because
// handlerTx.close has closed what the handler left open, and the server reports the transaction's status with each
// response. Closing the connection instead would roll back the work of the batch's other messages.
func (b *batch) endRun(ctx context.Context, run *handlerTx, ok bool) (err error) {
	pg := b.conn.PgConn()
	sp := &b.savepoint
	switch {
	case run.queue.failure != nil:
		return run.queue.failure
	case sp.err != nil: // The savepoint could not be set.
		return sp.err
	case b.conn.IsClosed():
		return &lostError{errors.New("the connection was lost under the handler")}
	case pg.IsBusy():
		return errors.New("the handler left a query open on the connection itself")
	case pg.TxStatus() == 'I': // No transaction is open, so the handler has ended it.
		return driver.ErrTxEnded
	}
	aborted := pg.TxStatus() == 'E' // A statement has failed, and the server accepts only a rollback.
	failure := run.failure(aborted)
	yielded := run.yields() // A lock wait may have hit BeginOptions.YieldAfter.
	keep := ok && !yielded && failure == nil
	switch {
	case sp.due() && aborted: // The run's savepoint was never set, so the failure cannot be undone.
		return errors.New("a statement failed before the savepoint of the run")
	case sp.due(), !run.touched():
		// The run sent nothing. An existing savepoint belongs to an earlier run.
	case !keep && sp.optional: // The message is alone, so roll back the whole transaction.
		err = b.undoSingle(ctx)
	case !keep:
		err = sp.rollBack(ctx)
	case run.usedConn.Load():
		err = sp.release(ctx) // It fails if the handler has replaced the transaction.
	default:
		sp.keep()
	}
	switch {
	case err != nil:
		return err
	case yielded:
		return driver.ErrYielded
	case ok && failure != nil:
		return sqlstore.Swallowed(failure)
	}
	return nil
}

// Abort implements driver.Batch. If the connection is idle, it rolls back and returns the connection to the pool. If a
// handler or another call is using the connection, it closes the socket instead.
func (b *batch) Abort() {
	b.mu.Lock()
	was := b.phase
	b.phase = ended
	run := b.run
	b.mu.Unlock()
	switch was {
	case ended:
	case idle:
		releaseConn(context.Background(), b.pooled)
	default:
		if run != nil {
			run.dead.Store(true)
		}
		b.cut()
	}
}

// cut closes the socket while a handler may still use the connection, so the pool gets its slot back at once. cut also
// cancels the running statement, because the server would notice the closed socket only after that statement has ended.
func (b *batch) cut() {
	pg := b.pooled.Hijack().PgConn()
	socket := pg.Conn()
	if t, ok := socket.(interface{ NetConn() net.Conn }); ok {
		socket = t.NetConn() // Closing TLS could wait for the handler's write.
	}
	_ = socket.Close()
	b.pooled.slot.Leave()
	ctx, cancel := context.WithTimeout(context.Background(), cancelTimeout)
	defer cancel()
	_ = pg.CancelRequest(ctx)
}

// Reopen implements driver.Batch.
func (b *batch) Reopen(ctx context.Context, i int, o driver.ReopenOptions) (driver.Reopened, error) {
	if err := b.enter(b.ledger.CheckEntry(i)); err != nil {
		return driver.Reopened{}, fmt.Errorf("inboxpgx: reopen: %w", err)
	}
	defer b.leave(idle, nil)
	return b.store.sql.Reopen(ctx, b.store.runner(b.conn), &b.set.claims[i], &b.entries[i], o)
}

// preparedKey is a key in a connection's CustomData. Its value is the set of statements that
// pgx has prepared there for send.
const preparedKey = "ackafter inboxpgx prepared"

// send sends the store's own statements after a handler has run. The caller must pass the result to closeReader.
//
// The handler may have changed settings such as the role, so q switches back to the session's settings with
// pgsql.UseSession. But pgx prepares all new statements of a pgx.Batch before it runs the first one, so they would be
// prepared under the handler's settings. If q has a statement that is not prepared yet, send therefore first switches
// the settings in a separate round trip.
func (b *batch) send(ctx context.Context, q *roundTrip) *reader {
	data := b.conn.PgConn().CustomData()
	prepared, _ := data[preparedKey].(map[string]bool)
	if prepared == nil {
		prepared = map[string]bool{}
		data[preparedKey] = prepared
	}
	isNew := b.store.describes // In that query mode, pgx treats every statement as new.
	for _, query := range q.QueuedQueries[q.ofHandler:] {
		isNew = isNew || !prepared[query.SQL]
		prepared[query.SQL] = true
	}
	if !isNew {
		return q.send(ctx, b.conn)
	}
	if err := b.store.execUnprepared(ctx, b.conn, pgsql.SuspendHandler); err != nil {
		if sqlstate.Is(err, pgsql.StateReplaced) {
			err = fmt.Errorf("%w: %w", driver.ErrTxEnded, err)
		}
		return &reader{results: pgx.FailedBatchResults(&q.Batch, &unsentError{err})}
	}
	// The statements of q expect to start under the handler's settings, so switch back once pgx has prepared them.
	q.insert(0, pgsql.ResumeHandler)
	r := q.send(ctx, b.conn)
	r.exec()
	return r
}

// forgetPrepared clears the set under preparedKey, and the descriptions of bind.go. Call it after a failed round trip,
// because pgx then prepares its statements again.
func forgetPrepared(conn *pgx.Conn) {
	delete(conn.PgConn().CustomData(), preparedKey)
	forgetDescriptions(conn)
}

// closeReader closes the reader of send.
func (b *batch) closeReader(r *reader) error {
	err := r.close()
	if err != nil {
		forgetPrepared(b.conn)
	}
	return wrapIfConnLost(b.conn, err)
}

// unsentError wraps an error that kept send from sending its statements. It proves that COMMIT was not sent.
type unsentError struct{ error }

func (e *unsentError) Unwrap() error { return e.error }
