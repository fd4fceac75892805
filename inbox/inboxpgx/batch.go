package inboxpgx

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// batch implements driver.Batch. Slices are indexed like the claims.
type batch struct {
	transaction

	pooled    pooledConn
	savepoint savepoint
	tx        pgx.Tx // only for large objects; nil until a handler asks for them

	kept     []bool // Commit keeps the claim
	results  [][]byte
	skips    sqlstore.Skips
	reparked []bool    // the message came from the parked table and was parked again
	waiting  []laneKey // the lanes in which messages were parked as waiting

	untried    []driver.Parked      // see sqlstore.IsUntried
	startLease []sqlstore.Statement // set by Acquire for Commit
	givesUp    bool                 // the message of a resumed claim was parked

	claimUndone bool // a single message's run was rolled back together with its claim
	holdsWork   bool // a run was kept, with its locks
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
	idle    phase = iota
	busy          // a method of the batch
	running       // a handler
	ended
)

// errEnded is returned for any use after Commit or Abort.
var errEnded = errors.New("the batch has ended")

// cancelTimeout limits the request that cancels the statement of an abandoned handler.
const cancelTimeout = time.Second

func newBatch(pooled pooledConn, a *claimAttempt) *batch {
	b := &batch{transaction: a.transaction, pooled: pooled, savepoint: a.savepoint()}
	b.guarded = a.guarded && !a.rolledBack
	b.single = a.single && !a.rolledBack
	b.kept = make([]bool, len(a.entries))
	b.reparked = make([]bool, len(a.entries))
	b.results = make([][]byte, len(a.entries))
	return b
}

// savepoint returns the savepoint as the claimAttempt has left it.
func (a *claimAttempt) savepoint() savepoint {
	if a.rolledBack || a.single {
		return savepoint{conn: a.conn, store: a.store, state: absent}
	}
	return savepoint{conn: a.conn, store: a.store, state: clean}
}

// enter reserves the connection for one method call.
func (b *batch) enter(from phase) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.phase == ended:
		return errEnded
	case b.phase != from && from == running:
		return errors.New("no run was started")
	case b.phase != from:
		return errors.New("the run before has not been finished")
	}
	b.phase = busy
	return nil
}

// leave frees the connection, or passes it to the run if there is one. It keeps the phase if Abort has
// ended the batch meanwhile.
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

// index checks that i is an entry that a handler can run for.
func (b *batch) index(i int) error {
	switch {
	case i < 0 || i >= len(b.entries):
		return fmt.Errorf("entry %d: there are %d", i, len(b.entries))
	case !b.entries[i].Claimed():
		return fmt.Errorf("entry %d: its outcome is %q, it is not claimed", i, b.entries[i].Outcome)
	}
	return nil
}

// Start implements driver.Batch.
func (b *batch) Start(ctx context.Context, i int) (pgx.Tx, error) {
	tx, err := b.start(ctx, i)
	if err != nil {
		return nil, fmt.Errorf("inboxpgx: start: %w", err)
	}
	return tx, nil
}

func (b *batch) start(ctx context.Context, i int) (pgx.Tx, error) {
	if err := b.index(i); err != nil {
		return nil, err
	}
	if err := b.enter(idle); err != nil {
		return nil, err
	}
	if err := b.reclaim(ctx); err != nil {
		b.leave(idle, nil)
		return nil, err
	}
	var lockTimeout time.Duration
	if b.holdsWork {
		lockTimeout = b.options.YieldAfter
	}
	b.savepoint.plan(b.single && !b.kept[i], lockTimeout)
	run := &handlerTx{
		batch: b, conn: b.conn, savepoint: &b.savepoint, index: i, ctx: ctx,
		locks: pgsql.WatchLocks(lockTimeout), whole: pgsql.WatchLocks(lockTimeout),
	}
	run.whole.Sending()
	b.leave(running, run)
	return run, nil
}

// Finish implements driver.Batch.
func (b *batch) Finish(ctx context.Context, i int, ok bool, result []byte) error {
	if err := b.finish(ctx, i, ok, result); err != nil {
		return fmt.Errorf("inboxpgx: finish: %w", err)
	}
	return nil
}

func (b *batch) finish(ctx context.Context, i int, ok bool, result []byte) error {
	if err := b.index(i); err != nil {
		return err
	}
	b.mu.Lock()
	run := b.run
	b.mu.Unlock()
	if run == nil || run.index != i {
		// Not started: part of a bulk run, or a message that the consumer has decided not to run.
		if err := b.enter(idle); err != nil {
			return err
		}
		defer b.leave(idle, nil)
		if ok {
			if err := b.reclaim(ctx); err != nil {
				return err
			}
		}
		b.keep(i, ok, result)
		return nil
	}
	if err := b.enter(running); err != nil {
		return err
	}
	if err := run.close(); err != nil {
		// A goroutine of the handler still uses the connection, so Abort must close it.
		b.leave(running, run)
		return err
	}
	defer b.leave(idle, nil)
	b.txUsed = b.txUsed || run.touched()
	if err := b.endRun(ctx, run, ok); err != nil {
		b.keep(i, false, nil)
		return err
	}
	if ok && (run.resets.Load() || run.usedConn.Load()) {
		b.sealed = true
	}
	keptWork := ok && run.touched()
	b.holdsWork = b.holdsWork || keptWork
	b.deallocated = b.deallocated || run.deallocates.Load()
	b.keep(i, ok, result)
	return nil
}

// NewFindings implements driver.Batch. This store finds nothing while it runs.
func (*batch) NewFindings() []driver.Finding { return nil }

// TxUnused implements driver.Batch.
func (b *batch) TxUnused() bool { return !b.txUsed }

// Sealed implements driver.Batch. A failed run's settings are rolled back with its savepoint, but
// those of a successful run would apply to the next one.
func (b *batch) Sealed() bool { return b.sealed }

// Skipped implements driver.Batch.
func (b *batch) Skipped(i int, reason string) { b.skips.Add(b.set.keys[i], reason) }

func (b *batch) keep(i int, ok bool, result []byte) {
	b.kept[i] = ok
	b.results[i] = nil
	if ok {
		b.results[i] = result
	}
}

// endRun keeps or undoes the writes of a closed run.
//
// A run that panicked is rolled back like any failed run, and the connection stays in use.
// handlerTx.close has closed what the handler left open, and the protocol reports the transaction's
// status. Closing the connection would roll back the work of the batch's other messages.
func (b *batch) endRun(ctx context.Context, run *handlerTx, ok bool) (err error) {
	pg := b.conn.PgConn()
	sp := &b.savepoint
	switch {
	case sp.err != nil:
		return sp.err
	case b.conn.IsClosed():
		return &lostError{errors.New("the connection was lost under the handler")}
	case pg.IsBusy():
		return errors.New("the handler left a query open on the connection itself")
	case pg.TxStatus() == 'I':
		return driver.ErrTxEnded
	}
	aborted := pg.TxStatus() == 'E'
	failure := run.failure(aborted)
	yielded := run.yields()
	keep := ok && !yielded && failure == nil
	switch {
	case sp.due() && aborted:
		return errors.New("a statement failed before the savepoint of the run")
	case sp.due(), !run.touched():
		// The run sent nothing. An existing savepoint belongs to an earlier run.
	case !keep && sp.optional:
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

// Abort implements driver.Batch.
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

// cut closes the socket while a handler may still use the connection. The pool gets its slot back at
// once. cut also cancels the running statement, because the server would notice the closed socket
// only after that statement.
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
