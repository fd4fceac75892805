package inboxsql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

// innerTx is a transaction that a handler has begun on a JoinedDB. It is a savepoint, which its first statement sets.
// Savepoints nest, but transactions can overlap in any order. So the run records whose writes each savepoint would
// undo. The session's lock guards all of that.
type innerTx struct {
	run      *run
	from     *checkout
	readOnly bool
	canceled <-chan struct{} // of the context of BeginTx
	ended    chan struct{}

	savepoint  string // empty while it has none
	setAfter   int    // the number of the last statement before the savepoint
	firstWrite int    // the index in innerTxs.writers at which the savepoint begins
	outermost  bool   // the savepoint was set before that of the run, see run.unsaved

	goroutine goroutineID // that of its first statement, or of its latest lock
	isAwaited bool        // a call waits for the session's lock
	held      sqltext.Holdings
	lastLock  int            // the number of its last statement with a lock that a rollback would release
	named     map[string]int // the numbers of the statements that have set its own savepoints
	hasSet    bool

	oldSnapshot bool // see checkSnapshot
	hasLocked   bool
}

// innerTxs is the state of a run's calls on a JoinedDB.
type innerTxs struct {
	statements     int        // counts the run's statements, from the first on a JoinedDB
	stack          []*innerTx // those with a savepoint, in its order; an ended one stays while a later one is open
	writers        []*innerTx // who has written while the stack was not empty; nil stands for a statement outside of them
	lastSender     *innerTx   // of the latest statement, or of the one that has failed
	temporaryOwner *innerTx   // the one that may use ON COMMIT
	hasSnapshot    bool       // see checkSnapshot

	isConcurrent bool // a call has met the open transaction of another goroutine
	idleSince    time.Time
	idleWait     time.Duration // see maxIdleWait

	inForce     *checkout         // whose settings the session has
	lastSlot    int               // see dialect.Settings
	forCommit   map[string]string // by setting, see keepForCommit
	inserts     map[string]insertion
	definitions map[string]definition
}

var (
	errForeignWrite = errors.New("inboxsql: the rollback of a transaction on JoinedDB would also undo a write, a lock or a SET from outside of it: " +
		"send that before the transaction begins or after it ends, and run transactions one after another")
	errLeftOpen = errors.New("the handler has left a transaction on JoinedDB open: commit it or roll it back")
)

func (r *run) beginInner(ctx context.Context, from *checkout, o *sql.TxOptions) (*innerTx, error) {
	if err := r.session.lock(ctx); err != nil {
		return nil, err
	}
	defer r.session.unlock()
	if err := r.usable(); err != nil {
		return nil, err
	}
	if !r.store.provides(o.Isolation) {
		return nil, r.refuse(fmt.Errorf("inboxsql: %w: BeginTx asks for the isolation level %v: %s", driver.ErrRefused, o.Isolation, sqlstore.RemedyIsolation))
	}
	return &innerTx{run: r, from: from, readOnly: o.ReadOnly, canceled: ctx.Done(), ended: make(chan struct{})}, nil
}

// provides reports whether code that was written for a level is correct in a handler's transaction. REPEATABLE READ is
// no substitute for READ COMMITTED, because a query that follows a lock would not see what the lock's last holder wrote.
func (s *Store) provides(level sql.IsolationLevel) bool {
	hasOneSnapshot := func(l sql.IsolationLevel) bool { return l == sql.LevelRepeatableRead || l == sql.LevelSnapshot }
	if level == sql.LevelDefault || s.sql.Embedded || s.isolation == sql.LevelSerializable {
		return true
	}
	return level < sql.LevelSerializable && hasOneSnapshot(level) == hasOneSnapshot(s.isolation)
}

func (t *innerTx) isOpen() bool { return !primitives.IsClosed(t.ended) }

// setSavepoint precedes each statement.
func (t *innerTx) setSavepoint(ctx context.Context) error {
	r := t.run
	switch {
	case t.savepoint != "":
		return nil
	case r.failed != nil: // A rollback to the savepoint must not clear that failure.
		return r.refuseAfterFailure()
	}
	t.savepoint = "ackafter_inner_" + strconv.Itoa(len(r.inner.stack))
	t.setAfter = r.inner.statements
	t.firstWrite = len(r.inner.writers)
	t.outermost = r.unsaved
	t.oldSnapshot = r.inner.hasSnapshot
	r.inner.stack = append(r.inner.stack, t)
	return t.send(ctx, "savepoint "+t.savepoint)
}

// send sends a statement about the savepoint.
func (t *innerTx) send(ctx context.Context, query string) error {
	return t.run.send(ctx, t.run.store.sql.Expand("{alone "+query+"}"))
}

// send sends a statement of the store for a JoinedDB. The run cannot go on after its failure.
func (r *run) send(ctx context.Context, query string) error {
	if err := r.session.execLocked(ctx, query); err != nil {
		return r.refuse(r.session.checkError(ctx, err, false))
	}
	return nil
}

// end calls commit or rollBack, and then releases the savepoints that no open transaction needs.
func (t *innerTx) end(how func(*innerTx, context.Context) error) error {
	r := t.run
	if r.session.lock(r.session.runsCtx) != nil {
		return errRunOver
	}
	defer r.session.unlock()
	r.inner.countIdleTime()
	close(t.ended)
	ctx, cancel := r.store.withTimeout(r.session.runsCtx, 0)
	defer cancel()
	l := link{session: r.session, run: r}
	l.bufferOpenRows(ctx)
	if err := r.usable(); err != nil || t.savepoint == "" {
		return err
	}
	if l.rowsOpen() {
		return r.refuse(fmt.Errorf("inboxsql: %w", errRowsOpen))
	}
	if err := r.useSettingsOf(ctx, t.from); err != nil {
		return err
	}
	if err := how(t, ctx); err != nil {
		return err
	}
	for len(r.inner.stack) > 0 {
		last := r.inner.stack[len(r.inner.stack)-1]
		if last.isOpen() {
			return nil
		}
		if err := last.release(ctx); err != nil {
			return err
		}
	}
	r.inner.writers = nil
	return nil
}

// commit rolls back after an error of PostgreSQL, as that server does. The others would commit a part.
func (t *innerTx) commit(ctx context.Context) error {
	failed := t.run.failed
	switch {
	case failed == nil:
		t.commitSettings()
		return nil
	case sqlstate.Of(failed) == "":
		return t.run.refuseAfterFailure()
	}
	return cmp.Or(t.rollBack(ctx), fmt.Errorf("inboxsql: the commit has rolled back: %w", failed))
}

func (r *run) refuseAfterFailure() error {
	return r.refuse(fmt.Errorf("%w: the handler cannot go on: return this error", r.failed))
}

func (t *innerTx) rollBack(ctx context.Context) error {
	r := t.run
	settings := t.takeSettings()
	hasOnlyRead := r.failed == nil && !t.hasWritten()
	undoesSet := t.hasSet && r.store.isPostgres()
	isAlone := r.inner.stack[len(r.inner.stack)-1] == t && !t.enclosesForeignWork()
	switch {
	case hasOnlyRead && !undoesSet:
		return nil
	case hasOnlyRead && !isAlone:
		return r.exchange(ctx, settings)
	case r.failed != nil && !t.canUndoFailure():
		return r.refuseAfterFailure()
	case t.enclosesForeignWork():
		return r.refuse(errForeignWrite)
	}
	r.inner.writers = r.inner.writers[:t.firstWrite]
	if err := t.send(ctx, "rollback to savepoint "+t.savepoint); err != nil {
		return err
	}
	err := t.release(ctx) // In a text of its own, which Pgpool-II takes for a write. See pgsql.AsWrite.
	if err == nil && !r.doomed {
		r.failed = nil
	}
	return err
}

// canUndoFailure reports whether the transaction would have met the run's failure on a pool too, and a rollback
// ends it. After a conflict, the repository's own retry would still have the handler's snapshot and locks.
func (t *innerTx) canUndoFailure() bool {
	failed := t.run.failed
	comesFromStore := errors.Is(failed, driver.ErrRefused) || errors.Is(failed, errRowsOpen)
	return t.run.inner.lastSender == t && !comesFromStore && !sqlstate.IsLostRace(failed)
}

// release ends the savepoint, and with it all later ones.
func (t *innerTx) release(ctx context.Context) error {
	r := t.run
	if err := t.send(ctx, "release savepoint "+t.savepoint); err != nil {
		return err
	}
	i := slices.Index(r.inner.stack, t)
	for _, later := range r.inner.stack[i:] {
		later.savepoint = ""
	}
	r.inner.stack = r.inner.stack[:i]
	if t.outermost && !r.unsaved { // The run's savepoint was among them. Ours still existed, so nothing has committed.
		r.unsaved = true
		r.resets = true
	}
	return nil
}

func (t *innerTx) hasWritten() bool { return slices.Contains(t.run.inner.writers[t.firstWrite:], t) }

// enclosesForeignWork reports whether a rollback to the savepoint would undo another's write, or release an open transaction's lock.
func (t *innerTx) enclosesForeignWork() bool {
	in := &t.run.inner
	isForeign := func(writer *innerTx) bool { return writer != t }
	wouldLoseLock := func(other *innerTx) bool { return other != t && other.isOpen() && other.lastLock > t.setAfter }
	return slices.ContainsFunc(in.writers[t.firstWrite:], isForeign) || slices.ContainsFunc(in.stack, wouldLoseLock)
}

// addWriter records a write. Consecutive ones under the same savepoint take one entry.
func (in *innerTxs) addWriter(writer *innerTx) {
	if len(in.stack) == 0 {
		return
	}
	recent := in.writers[in.stack[len(in.stack)-1].firstWrite:]
	if len(recent) == 0 || recent[len(recent)-1] != writer {
		in.writers = append(in.writers, writer)
	}
}

// checkEnded returns an error if the run would commit the writes of an open transaction.
func (in *innerTxs) checkEnded() error {
	if slices.ContainsFunc(in.stack, func(t *innerTx) bool { return t.isOpen() && t.hasWritten() }) {
		return errLeftOpen
	}
	return nil
}
