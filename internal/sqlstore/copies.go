package sqlstore

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file tracks the copies of dead letters that a consumer publishes to a broker, see driver.Copier. The column
// copy_at of a dead letter says when its copy is due.
//
// A process leases a copy before it publishes it. That lease has no columns of its own: LeaseCopies moves copy_at into
// the future, and the new time in microseconds is the lease's token. Tokens differ, because each lease sets a later
// time than the previous one.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan} and {force-index} only guide
// the planner.

// LeaseCopies implements [driver.Copier]. It leases the dead letters whose copies have been due longest, and skips
// locked rows.
func (s *Store) LeaseCopies(ctx context.Context, r driver.CopyRequest) ([]driver.ParkedRecord, error) {
	if may, err := s.mayHaveDueCopies(ctx, r.Consumer, r.Pacer); !may {
		return nil, err
	}
	return call(ctx, s, ofConsumer("lease copies", r.Consumer), func(ctx context.Context) ([]driver.ParkedRecord, error) {
		if err := checkLease(r.Limit, r.For); err != nil {
			return nil, err
		}
		due := Change{
			Table: "inbox_parked", As: "p", Hint: `{force-index inbox_parked_copies}`,
			Where: `p.consumer = $1 and p.copy_at is not null and p.state = 'dead' and p.copy_at <= {start} {replan}`,
			Lock:  "try-lock", Set: `copy_at = {now} + {interval $3}`, Returning: messageColumns,
		}
		// Usually no copy is due. A read shows that without a write transaction, and its cost is reported to r.Pacer,
		// which spaces out the polls.
		search := s.newSearch(r.Pacer)
		found, err := Exists(ctx, search.read, due.Rows(), r.Consumer)
		search.record(0, err)
		if err != nil || !found {
			return nil, err
		}
		due.Order = `order by p.copy_at {limit $2}`
		rows, err := Query(ctx, s.write, due.With(r.Consumer, min(r.Limit, maxLeased), max(r.For.Microseconds(), 1)), messageDest)
		for i := range rows {
			rows[i].Lease = driver.Lease{ID: rows[i].ID, Token: rows[i].CopyAt.UnixMicro()}
		}
		slices.SortFunc(rows, byID)
		return rows, err
	})
}

// EndCopies implements [driver.Copier]. It records that the copies are published. It clears copy_at only if that still
// equals the lease's token. So a row that was retried and has died again meanwhile gets another copy.
func (s *Store) EndCopies(ctx context.Context, leases []driver.Lease) error {
	return s.updateLeased(ctx, "end copies", EndCopies, leases, withLeases+`update @inbox_parked as p
set copied_at = {now}, copy_at = case when {micros p.copy_at} = l.token then null else p.copy_at end
from l where p.id = l.id and p.id {in-ids $1}`)
}

// PostponeCopies implements [driver.Copier]. It makes the copies due after d, unless their leases are lost.
func (s *Store) PostponeCopies(ctx context.Context, leases []driver.Lease, d time.Duration) error {
	return s.updateLeased(ctx, "postpone copies", PostponeCopies, leases, withLeases+`update @inbox_parked as p set copy_at = {now} + {interval $2}
from l where p.id = l.id and p.id {in-ids $1} and {micros p.copy_at} = l.token`, max(d, 0).Microseconds())
}

// withLeases is a WITH clause whose table l locks the parked rows of the leases in $1, whether or not the leases still
// hold.
const withLeases = `with l as materialized (select p.id, t.token from ` + leasedRows + ` order by p.id {lock p})
`
