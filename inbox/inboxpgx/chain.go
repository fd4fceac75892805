package inboxpgx

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file sends the claim of the next transaction together with a batch's COMMIT. The type batch is declared in
// batch.go.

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
	if next == nil || b.enter(b.ledger.CheckIdle()) != nil {
		return nil, b.Commit(ctx)
	}
	ctx, cancel := b.queued.extend(ctx)
	defer cancel()
	q := b.commitStatements(sqlChain)
	n := q.Len() - q.ofHandler
	next.queueSingle(q)
	r := b.send(ctx, q)
	b.queued.readForCommit(r)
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
		// Complete the claim. If it fails or has to start over, the caller falls back to Store.Begin.
		if reason, err := next.resolveAll(ctx); err != nil || reason != noRestart {
			releaseConn(ctx, b.pooled)
			return nil
		}
		return newBatch(b.pooled, next)
	}, nil
}

// mayKeepConn reports whether the next transaction may reuse this connection without returning it to the pool. The pool
// must have a spare connection for hooks and the application, and no other transaction may be waiting for a connection.
// If the pool has acquire or release hooks, they must run for every message, because they may set a tenant. This
// transaction must be open and have a single message, and its handler must not have dropped prepared statements. The
// connection must have left the pool less than sqlstore.MaxChained ago. pgx's query mode DescribeExec rules chaining
// out.
func (b *batch) mayKeepConn() bool {
	s := b.store
	if s.hooked || s.describes || !b.single || b.rolledBack || b.deallocated || time.Since(b.since) > sqlstore.MaxChained {
		return false
	}
	use := s.pool.Stat()
	return use.AcquiredConns() < use.MaxConns() && !s.budget.Wanted()
}

// next prepares the claim of the next transaction. It returns nil if the claims cannot be sent with COMMIT, so that the
// caller must use Store.Begin.
func (b *batch) next(claims []driver.Claim, o driver.BeginOptions) *claimAttempt {
	set, err := newClaimSet(claims)
	if err != nil || o.LockTimeout <= 0 {
		return nil
	}
	a := b.store.newAttempt(b.conn, set, o, time.Now().Add(o.LockTimeout))
	// The next transaction continues the same session. Its settings are saved again if a handler may have changed them
	// with SET.
	a.since = b.since
	a.level = b.level
	a.saved = !b.sealed
	// A new partition is recorded in a transaction of its own.
	if !a.single || len(b.store.newPartitions(claims, o)) > 0 {
		return nil
	}
	return a
}
