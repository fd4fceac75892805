package inboxpgx

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// This file stores a batch's messages in the parked table. The type batch is declared in batch.go.

// Park implements driver.Batch.
func (b *batch) Park(ctx context.Context, i int, p driver.Parked) error {
	if err := b.park(ctx, i, p); err != nil {
		return fmt.Errorf("inboxpgx: park: %w", err)
	}
	return nil
}

// park stores p in the parked table. i is the index of the message's entry, or negative if the message has no claim. A
// message that has not run and has no lane is only queued here, and written with the commit.
func (b *batch) park(ctx context.Context, i int, p driver.Parked) error {
	if err := b.enter(cmp.Or(b.ledger.CheckPark(i, &p), b.checkNothingQueued())); err != nil {
		return err
	}
	defer b.leave(idle, nil)
	if i >= 0 {
		if err := b.reclaim(ctx); err != nil {
			return err
		}
	}
	if i >= 0 && sqlstore.IsUntried(&p) && !b.rolledBack && b.set.resumed == nil {
		b.ledger.ParkAtCommit(i, &p)
		b.single = false // A later failed run must not roll back the whole transaction.
		return nil
	}
	tag, err := b.sendPark(ctx, &p)
	if err != nil {
		return savepointError(err)
	}
	// sendPark has released the savepoint, and the transaction now holds a parked row. So a later failed run must be
	// undone with a new savepoint, not by rolling back the whole transaction.
	b.savepoint.state = absent
	b.rolledBack = false
	b.single = false
	return b.ledger.Parked(i, &p, int(tag.RowsAffected()))
}

// sendPark writes the parked row, in a new transaction if the batch has none open. It switches to the session's role
// and the store's planner settings for that write, and then back to the handler's. It returns the tag of the write.
func (b *batch) sendPark(ctx context.Context, p *driver.Parked) (pgconn.CommandTag, error) {
	if b.rolledBack {
		if err := b.store.execUnprepared(ctx, b.conn, b.store.sqlBegin, "select "+pgsql.SaveSession+", "+pgsql.EndClaim); err != nil {
			return pgconn.CommandTag{}, err
		}
	}
	q := &roundTrip{}
	b.savepoint.queueRelease(q) // Otherwise a later run's failure would undo the parked row.
	q.Queue(pgsql.UseSessionByIndex)
	b.store.queueAll(q, sqlstore.Park(p))
	n := q.Len()
	b.store.queueAll(q, b.store.sql.WithPark(p)...)
	q.Queue(sqlUseHandler)
	r := b.send(ctx, q)
	tag := r.execs(n)
	return tag, b.closeReader(r)
}
