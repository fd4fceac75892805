package inboxsql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/sqltext"
)

// All calls of a handler on a JoinedDB share one session, where no lock keeps them apart and each sees the others'
// writes. This file stands in for that isolation: a statement waits while another inner transaction holds one of its tables.

// maxOverlapWait ends that wait, because the holder may be the waiting goroutine itself.
const maxOverlapWait = 2 * time.Second

var (
	errOverlap = errors.New("inboxsql: a statement on JoinedDB uses a table that another open transaction of the handler has changed or locked: " +
		"send it in that transaction, or after its end")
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

// joinedKey marks the context of a statement that comes from a JoinedDB. Its value is the *innerTx, or a nil one.
type joinedKey struct{}

func isJoined(ctx context.Context) bool { return ctx.Value(joinedKey{}) != nil }

// interruptible returns a context that keeps only the deadline of a joined statement. Drivers close the connection at a
// cancellation, which on a pool is harmless, and as common as an errgroup.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	if !isJoined(ctx) {
		return context.WithCancel(ctx)
	}
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithCancel(context.WithoutCancel(ctx))
}

// heldError asks sendJoined to wait. The link cannot, because database/sql keeps the run's *sql.Tx locked meanwhile.
type heldError struct{ holder *innerTx }

func (heldError) Error() string { return errOverlap.Error() }

// sendJoined sends a statement of a JoinedDB. owner is nil outside an inner transaction.
func (r *run) sendJoined(ctx context.Context, owner *innerTx, send sender) error {
	ctx = context.WithValue(ctx, joinedKey{}, owner)
	for {
		err := send(ctx, r.tx)
		held, mustWait := errors.AsType[heldError](err)
		if !mustWait {
			return err
		}
		select {
		case <-held.holder.ended:
			continue
		case <-ctx.Done():
		case <-time.After(maxOverlapWait):
		}
		<-r.session.sem
		err = r.refuse(errOverlap)
		r.session.unlock()
		return err
	}
}

// admit checks and records a handler's statement, from a JoinedDB or from its *sql.Tx. The caller holds the lock.
func (r *run) admit(ctx context.Context, query string, effects sqltext.Effects) error {
	owner, joined := ctx.Value(joinedKey{}).(*innerTx)
	if !joined && len(r.inner.stack) == 0 {
		return nil
	}
	usage := r.store.texts.UsageOf(query, r.session.unguarded != nil)
	if owner != nil && !owner.readOnly && usage.Reads && r.protectsPlainReads() {
		usage.Locks = true
	}
	if joined {
		if err := r.admitJoined(usage, owner); err != nil {
			return err
		}
	}
	if owner != nil {
		if err := owner.admit(ctx, query, usage, effects); err != nil {
			return err
		}
	}
	keepsSnapshot := r.session.preview != nil && r.session.preview.KeepsSnapshot()
	if keepsSnapshot && isPlainRead(usage) {
		r.inner.hasSnapshot = true
	}
	if r.failed == nil {
		r.inner.lastSender = owner
	}
	// After a failure even a query counts, because on PostgreSQL it fails through no fault of its own.
	mustNotBeUndone := usage.MayWrite() || r.failed != nil
	if mustNotBeUndone && len(r.inner.stack) > 0 {
		r.inner.writers = append(r.inner.writers, owner)
	}
	return nil
}

// admitJoined stops a statement that relies on a session or a commit of its own.
func (r *run) admitJoined(usage sqltext.Usage, owner *innerTx) error {
	if usage.SessionLock {
		return r.refuse(errSessionLock)
	}
	if usage.OnCommit {
		r.inner.temporaryOwner = cmp.Or(r.inner.temporaryOwner, owner)
		if owner == nil || owner != r.inner.temporaryOwner {
			return r.refuse(errOnCommit)
		}
	}
	if holder := r.inner.holderOf(usage, owner); holder != nil {
		return heldError{holder}
	}
	return nil
}

// protectsPlainReads reports whether a transaction can read a row without a lock and then write it, and lose no update.
func (r *run) protectsPlainReads() bool {
	s := r.store
	isMySQL := r.session.unguarded != nil
	return s.sql.Embedded || s.isolation == sql.LevelSerializable || (s.isolation >= sql.LevelRepeatableRead && !isMySQL)
}

// holderOf returns an open transaction, other than owner, that a statement has to wait for.
func (in *innerTxs) holderOf(usage sqltext.Usage, owner *innerTx) *innerTx {
	for _, t := range in.stack {
		if t == owner || !t.isOpen() {
			continue
		}
		for _, held := range t.held {
			if held.Hides(usage) {
				return t
			}
		}
	}
	return nil
}

func (t *innerTx) admit(ctx context.Context, query string, usage sqltext.Usage, effects sqltext.Effects) error {
	if err := t.setSavepoint(ctx); err != nil {
		return err
	}
	switch {
	case t.readOnly && usage.Changes:
		return t.run.refuse(errReadOnly)
	case effects.RollsBackToSavepoint && t.enclosesForeignWrite():
		return t.run.refuse(errForeignWrite)
	case usage.MayWrite(), usage.Locks:
		t.held[query] = usage
	}
	return t.checkSnapshot(usage)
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
