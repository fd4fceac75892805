package inboxpgx

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// This file makes a batch's last writes, and commits it. The type batch is declared in batch.go.

// Commit implements driver.Batch. It sends the store's last writes and COMMIT together, and releases the connection.
func (b *batch) Commit(ctx context.Context) error {
	if err := b.commit(ctx); err != nil {
		return fmt.Errorf("inboxpgx: commit: %w", err)
	}
	b.ledger.Committed(&b.store.turns)
	return nil
}

func (b *batch) commit(ctx context.Context) error {
	if err := b.enter(b.ledger.CheckIdle()); err != nil {
		if !errors.Is(err, errEnded) {
			b.Abort() //nolint:contextcheck // Like any Abort, it does not depend on a caller's time.
		}
		return fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	}
	if b.rolledBack { // Nothing is left to commit: there were only duplicates, or the only handler has failed.
		if b.end() {
			releaseConn(ctx, b.pooled)
		}
		return nil
	}
	ctx, cancel := b.queued.extend(ctx)
	defer cancel()
	tag, err := b.sendEnd(ctx)
	if b.end() {
		releaseConn(ctx, b.pooled)
	}
	return b.commitError(tag, err)
}

// commitError turns the response to COMMIT into the error of driver.Batch.Commit.
func (b *batch) commitError(tag pgconn.CommandTag, err error) error {
	switch {
	case err == nil && tag.String() == "COMMIT":
		return nil
	case err == nil:
		return fmt.Errorf("%w: the server answered %q", driver.ErrNotCommitted, tag)
	case notCommitted(err) && !b.store.sql.WorkerMayHaveCommitted(err):
		// On Citus, some errors can follow a worker's commit.
		return fmt.Errorf("%w: %w", driver.ErrNotCommitted, savepointError(err))
	}
	return fmt.Errorf("%w: %w", driver.ErrCommitUnknown, err)
}

// sendEnd sends the statements that end the transaction, and returns the response to COMMIT.
//
// A handler may have dropped the prepared statements. So if no statement has arguments, sendEnd sends them as one
// simple query, which needs no prepared statement. That also saves round trips if pgx describes every statement first.
// A transaction with several messages still uses prepared statements unless there is a sign that they were dropped. It
// can take that risk, because after a failure its messages run again one by one.
func (b *batch) sendEnd(ctx context.Context) (pgconn.CommandTag, error) {
	q := b.commitStatements(sqlCommit)
	if (b.single || b.sealed || b.deallocated || b.store.describes) &&
		!slices.ContainsFunc(q.QueuedQueries, func(q *pgx.QueuedQuery) bool { return len(q.Arguments) > 0 }) {
		tag, err := b.conn.Exec(ctx, strings.Join(texts(&q.Batch), ";\n"))
		return tag, wrapIfConnLost(b.conn, err)
	}
	n := q.Len() - q.ofHandler
	r := b.send(ctx, q)
	b.queued.readForCommit(r)
	tag := r.execs(n)
	return tag, b.closeReader(r)
}

// commitStatements returns the statements that end the transaction, with commit as the last. In order, they:
//
//  1. Make the handler's queued writes, or release the savepoint. A transaction never has both.
//  2. If a handler's lock waits were limited, set the somewhat longer limit for the commit.
//  3. Make the store's last writes, under the session's role. Afterwards the handler's role is restored, for its
//     deferred triggers.
//  4. Make COMMIT wait for the disk, whatever a handler has set.
//  5. If lock waits are limited, make COMMIT fail if a deferred trigger may have hidden a lock timeout.
func (b *batch) commitStatements(commit string) *roundTrip {
	q := &roundTrip{}
	b.queued.queueForCommit(q)
	b.savepoint.queueRelease(q)
	if b.savepoint.limitsWaits {
		q.Queue(b.store.sql.LimitLockWaits(sqlstore.CommitLockTimeout))
	}
	n := q.Len()
	b.queueEnd(q)
	if q.Len() > n || b.sealed {
		q.insert(n, pgsql.UseSessionByIndex)
		q.Queue(sqlUseHandlerForCommit)
	} else if q.ofHandler == 0 { // Otherwise the statement after the queued writes has done that.
		q.Queue(sqlBeforeCommit)
	}
	if b.savepoint.limitsWaits {
		q.queueTexts(b.store.sql.CheckDeferred())
	}
	q.Queue(commit)
	return q
}

// queueEnd queues the inbox's writes that precede COMMIT; sqlstore.Plan describes them. The last statements remove the
// guard row. If the transaction has only read, they make sure that COMMIT still waits for a synchronous standby.
func (b *batch) queueEnd(q *roundTrip) {
	plan := b.ledger.Plan(b.options.IgnoreParked && !b.noParkedRow)
	b.store.queueAll(q, b.store.sql.ParkUntried(plan.Untried)...)
	b.store.queueAll(q, plan.Overtakes...)
	b.queueOutcomes(q, &plan)
	b.store.queueAll(q, plan.Lease...)
	b.store.queueAll(q, plan.Notes...)
	q.queueTexts(b.store.sql.LastStatements(sqlstore.Ending{
		Guarded: b.guarded, OnlyRead: !slices.ContainsFunc(b.entries, driver.Entry.Claimed), Replicated: b.replicated,
	}))
}

// queueOutcomes queues the statements that delete the keys of unfinished claims, store the handlers' results, and
// delete the parked rows of handled messages.
func (b *batch) queueOutcomes(q *roundTrip, plan *sqlstore.Plan) {
	// An inserted key that is not kept was either not finished, or was found to be parked.
	released := slices.DeleteFunc(plan.NotKept, func(i int) bool { return !b.inserted[i] })
	switch len(released) {
	case 0:
	case 1:
		b.store.queue(q, sqlReleaseClaimOne, b.set.keys[released[0]].Args()...)
	default:
		b.store.queue(q, sqlReleaseClaims, b.set.keyArgs(released)...)
	}
	b.queueReplaced(q, released, plan.StartsLease)
	switch len(plan.WithResult) {
	case 0:
	case 1:
		b.store.queueAll(q, sqlstore.SetResult(b.set.keys[plan.WithResult[0]], plan.Results[0]))
	default:
		b.store.queue(q, sqlSaveResults, append(b.set.keyArgs(plan.WithResult), plan.Results)...)
	}
	// Delete the parked rows that the claims have ignored (by key), and then those that the messages came from (by id).
	if len(plan.Unparked) > 0 {
		b.store.queue(q, sqlUnparkKeys, b.set.fingerprintArgs(plan.Unparked)...)
	}
	var rowIDs []int64
	for _, i := range plan.LeaveParked {
		rowIDs = append(rowIDs, b.set.claims[i].Parked.ID)
	}
	switch len(rowIDs) {
	case 0:
	case 1:
		b.store.queue(q, sqlUnparkOne, rowIDs[0])
	default:
		b.store.queue(q, sqlUnparkIDs, rowIDs)
	}
}

// notCommitted reports whether COMMIT certainly failed: it was not sent, or the server responded with
// an ERROR. A FATAL error proves nothing, because it can follow the commit.
func notCommitted(err error) bool {
	if _, isOfWrite := errors.AsType[*driver.QueuedWriteError](err); isOfWrite {
		return true
	}
	if _, isOfServer := errors.AsType[*pgconn.PgError](err); isOfServer {
		return isRejection(err)
	}
	var early pgx.ErrPreprocessingBatch
	var unsent *unsentError
	return errors.As(err, &early) || errors.As(err, &unsent) || pgconn.SafeToRetry(err)
}
