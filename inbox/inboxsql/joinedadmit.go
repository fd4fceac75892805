package inboxsql

import (
	"cmp"
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

// All calls of a handler on a JoinedDB share one session, where no lock keeps them apart and each sees the others'
// writes. So they share one lock, see joinedlock.go. A call that has to run beside an open transaction gets its own settings,
// see joinedsettings.go, and fails the run if it would get another call's id or savepoint, see joinedstate.go.

var (
	errSessionLock = fmt.Errorf("inboxsql: %w: a session's lock on JoinedDB would be released before the commit, and protect nothing: "+
		"use SELECT ... FOR UPDATE or pg_advisory_xact_lock in a transaction", driver.ErrRefused)
	errOnCommit = fmt.Errorf("inboxsql: %w: ON COMMIT acts only when the handler ends, so one transaction on JoinedDB can use it: "+
		"leave it out, and drop the temporary table yourself", driver.ErrRefused)
	errTimedOut = errors.New("inboxsql: a statement on JoinedDB has timed out, which ends the handler's transaction: " +
		"allow more time, or send an optional query to the pool")
	errReadOnly    = errors.New("inboxsql: a read-only transaction on JoinedDB cannot write: begin it without ReadOnly")
	errOldSnapshot = fmt.Errorf("inboxsql: %w: a query that follows a lock would read the snapshot of the handler's first query, and miss what the "+
		"lock's last holder wrote: add FOR UPDATE to it, or set Config.Isolation to another level than REPEATABLE READ", driver.ErrRefused)
)

// joinedCall is a statement that comes from a JoinedDB. Its context has it under joinedKey.
type joinedCall struct {
	from      *checkout
	owner     *innerTx // nil outside an inner transaction
	args      []sqldriver.NamedValue
	goroutine goroutineID
}

type joinedKey struct{}

func isJoined(ctx context.Context) bool { return ctx.Value(joinedKey{}) != nil }

// withoutJoinedCancel returns a context that keeps only the deadline of a joined statement. Drivers close the connection at a
// cancellation, which on a pool is harmless, and as common as an errgroup.
func withoutJoinedCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	if !isJoined(ctx) {
		return context.WithCancel(ctx)
	}
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithCancel(context.WithoutCancel(ctx))
}

// admit checks and records a handler's statement, from a JoinedDB or from its *sql.Tx. The caller holds the lock.
func (r *run) admit(ctx context.Context, query string, effects sqltext.Effects) error {
	call, joined := ctx.Value(joinedKey{}).(*joinedCall)
	if !joined && r.inner.statements == 0 {
		return nil
	}
	if !joined {
		call = new(joinedCall)
	}
	owner := call.owner
	usage := r.store.usageOf(query)
	locksRows := usage.Locks
	if owner != nil && !owner.readOnly && usage.Reads && r.protectsPlainReads() {
		usage.Locks = true
	}
	if joined {
		if err := r.admitJoined(ctx, call, usage); err != nil {
			return err
		}
	}
	if err := r.useSettingsOf(ctx, call.from); err != nil {
		return err
	}
	if owner != nil {
		if err := owner.admit(ctx, call, usage, effects); err != nil {
			return err
		}
	}
	if err := r.saveSettings(ctx, call, usage.Session); err != nil {
		return err
	}
	r.record(call, usage, locksRows)
	return nil
}

// record notes a statement that is about to be sent.
func (r *run) record(call *joinedCall, usage sqltext.Usage, locksRows bool) {
	in := &r.inner
	in.statements++
	in.recordState(call, usage.Session)
	concernsJoinedDB := call.from != nil || len(in.stack) > 0
	if isPlainRead(usage) && concernsJoinedDB {
		r.noteSnapshot()
	}
	if r.failed == nil {
		in.lastSender = call.owner
	}
	// Only PostgreSQL's rollback to a savepoint releases locks and undoes SET.
	isPostgres := r.store.isPostgres()
	if isPostgres && locksRows && call.owner != nil {
		call.owner.lastLock = in.statements
	}
	lastsForHandler := isPostgres && call.from == nil && (locksRows || usage.Session.HasSet)
	// After a failure even a query counts, because on PostgreSQL it fails whatever it does.
	mustNotBeUndone := usage.MayWrite() || lastsForHandler || r.failed != nil
	if mustNotBeUndone {
		in.addWriter(call.owner)
	}
}

// noteSnapshot follows a plain read, see checkSnapshot.
func (r *run) noteSnapshot() {
	r.inner.hasSnapshot = r.session.preview != nil && r.session.preview.KeepsSnapshot()
}

func (s *Store) isMySQL() bool { return s.sql.Name == string(MySQL) }

func (s *Store) isPostgres() bool { return s.sql.Name == string(PostgreSQL) }

func (s *Store) usageOf(query string) sqltext.Usage { return s.texts.UsageOf(query, s.isMySQL()) }

// admitJoined stops a statement that relies on a session or a commit of its own.
func (r *run) admitJoined(ctx context.Context, call *joinedCall, usage sqltext.Usage) error {
	owner := call.owner
	if usage.SessionLock {
		return r.refuse(errSessionLock)
	}
	if usage.OnCommit {
		r.inner.temporaryOwner = cmp.Or(r.inner.temporaryOwner, owner)
		if owner == nil || owner != r.inner.temporaryOwner {
			return r.refuse(errOnCommit)
		}
	}
	if err := r.checkLock(ctx, call, usage); err != nil {
		return err
	}
	return r.checkState(ctx, call.from, usage.Session)
}

// protectsPlainReads reports whether a transaction can read a row without a lock and then write it, and lose no update.
func (r *run) protectsPlainReads() bool {
	s := r.store
	return s.sql.Embedded || s.isolation == sql.LevelSerializable || (s.isolation >= sql.LevelRepeatableRead && !s.isMySQL())
}

func (t *innerTx) admit(ctx context.Context, call *joinedCall, usage sqltext.Usage, effects sqltext.Effects) error {
	if t.savepoint == "" || usage.Locks {
		t.goroutine = call.goroutine.get()
	}
	if err := t.setSavepoint(ctx); err != nil {
		return err
	}
	switch {
	case t.readOnly && usage.Changes:
		return t.run.refuse(errReadOnly)
	case effects.RollsBackToSavepoint && t.enclosesForeignWork():
		return t.run.refuse(errForeignWrite)
	}
	t.held.Add(usage)
	t.hasSet = t.hasSet || usage.Session.HasSet
	return cmp.Or(t.useSavepoints(usage.Session.Savepoints), t.checkSnapshot(usage))
}

// checkSnapshot is for MySQL's REPEATABLE READ, where the first plain read takes the snapshot. A transaction of its own
// that locks first reads fresh rows. It would not if the run has read before.
func (t *innerTx) checkSnapshot(usage sqltext.Usage) error {
	t.hasLocked = t.hasLocked || (usage.Locks && !usage.Changes)
	if t.oldSnapshot && t.hasLocked && isPlainRead(usage) {
		return t.run.refuse(errOldSnapshot)
	}
	return nil
}

func isPlainRead(u sqltext.Usage) bool { return u.Reads && !u.Changes && !u.Locks }
