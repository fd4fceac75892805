package inboxpgx

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// CommitAndBegin implements driver.Chainer. It sends the next claim in the same pgx batch as COMMIT AND
// CHAIN, which saves a single message one of its round trips. If COMMIT fails, the server skips the
// claim. If the claim fails, the commit stands. In both cases the caller falls back to Store.Begin.
//
// The ack of the committed message waits for the claim, so callers pass a short LockTimeout. The next
// transaction stays open during that ack and its hooks.
func (b *batch) CommitAndBegin(ctx context.Context, o driver.BeginOptions, claims func() []driver.Claim) (begun func(context.Context) driver.Batch[pgx.Tx], err error) {
	var next *claimAttempt
	if b.mayKeepConn() {
		next = b.next(claims(), o)
	}
	if next == nil || b.enter(idle) != nil {
		return nil, b.Commit(ctx)
	}
	q := b.commitStatements(sqlChain)
	n := q.Len()
	next.queueSingle(q)
	r := b.send(ctx, q)
	tag := r.execs(n)
	commitErr := r.err
	next.readSingle(r)
	claimErr := b.closeReader(r)
	err = b.commitError(tag, wrapIfConnLost(b.conn, commitErr))
	if !b.end() {
		return nil, err
	}
	if err != nil || claimErr != nil {
		releaseConn(ctx, b.pooled)
		return nil, err
	}
	return func(ctx context.Context) driver.Batch[pgx.Tx] {
		next.deadline = time.Now().Add(o.LockTimeout)
		if reason, err := next.resolveAll(ctx); err != nil || reason != noRestart {
			releaseConn(ctx, b.pooled)
			return nil
		}
		return newBatch(b.pooled, next)
	}, nil
}

// mayKeepConn reports whether the next transaction may use this connection without releasing it.
// The pool must have another connection for hooks and the application, and nobody may wait for a slot.
// A pool with acquire or release hooks must see every message, because they may set a tenant.
func (b *batch) mayKeepConn() bool {
	s := b.store
	if s.hooked || s.describes || !b.single || b.rolledBack || b.deallocated || time.Since(b.since) > sqlstore.MaxChained {
		return false
	}
	use := s.pool.Stat()
	return use.AcquiredConns() < use.MaxConns() && !s.budget.Wanted()
}

// next returns the claimAttempt for claims, or nil if they need Store.Begin.
func (b *batch) next(claims []driver.Claim, o driver.BeginOptions) *claimAttempt {
	set, err := newClaimSet(claims)
	if err != nil || o.LockTimeout <= 0 {
		return nil
	}
	a := b.store.newAttempt(b.conn, set, o, time.Now().Add(o.LockTimeout))
	// A handler's SET may have changed the session.
	a.since = b.since
	a.level = b.level
	a.saved = !b.sealed
	// A new partition is recorded in a transaction of its own.
	if !a.single || len(b.store.newPartitions(claims, o)) > 0 {
		return nil
	}
	return a
}
