package inboxpgx

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// Park implements driver.Batch.
func (b *batch) Park(ctx context.Context, i int, p driver.Parked) error {
	if err := b.park(ctx, i, p); err != nil {
		return fmt.Errorf("inboxpgx: park: %w", err)
	}
	return nil
}

func (b *batch) park(ctx context.Context, i int, p driver.Parked) error {
	switch {
	case i >= len(b.entries):
		return fmt.Errorf("entry %d: there are %d", i, len(b.entries))
	case p.Message == nil:
		return errors.New("field Message must not be nil")
	}
	if err := b.enter(idle); err != nil {
		return err
	}
	defer b.leave(idle, nil)
	if i >= 0 {
		if err := b.reclaim(ctx); err != nil {
			return err
		}
	}
	if i >= 0 && sqlstore.IsUntried(&p) && !b.rolledBack && b.set.resumed == nil {
		b.untried = append(b.untried, p)
		b.single = false
		b.keep(i, false, nil)
		return nil
	}
	tag, err := b.sendPark(ctx, &p)
	if err != nil {
		return savepointError(err)
	}
	// The parked row must survive a failed run.
	b.savepoint.state = absent
	b.rolledBack = false
	b.single = false
	if p.State == driver.ParkedWaiting && p.Lease.ID == 0 {
		b.waiting = append(b.waiting, laneKey{p.Consumer, p.Lane})
	}
	if i >= 0 {
		b.keep(i, false, nil)
		b.givesUp = b.set.resumed != nil
	}
	switch {
	case p.Lease.ID == 0:
	case tag.RowsAffected() == 0:
		return fmt.Errorf("the lease of parked row %d is over: %w", p.Lease.ID, driver.ErrNotFound)
	case i >= 0:
		b.reparked[i] = true
	}
	return nil
}

// sendPark writes the parked row, in a new transaction if the batch has none open.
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
