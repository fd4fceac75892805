package sqlstore

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file leases parked messages (those stored for another attempt), so that only one process runs each of them. The
// queries of due.go find the candidates, Turns chooses among them, and leaseListed takes the leases.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan} only guides the planner.

// maxLeased is the maximum number of rows that one call leases.
const maxLeased = 10_000

func checkLease(limit int, d time.Duration) error {
	switch {
	case limit < 1:
		return fmt.Errorf("field Limit = %d: must be at least 1", limit)
	case d <= 0:
		return fmt.Errorf("field For = %v: must be positive", d)
	}
	return nil
}

func byID(a, b driver.ParkedRecord) int { return cmp.Compare(a.ID, b.ID) }

// Lease implements [driver.Parker]. It searches for the rows that can run now, and leases up to r.Limit of them. The
// result's Next is the time until the next call may find more. If nothing is due, it writes nothing.
func (s *Store) Lease(ctx context.Context, r driver.LeaseRequest) (driver.Leased, error) {
	if may, err := s.mayHaveDueRows(ctx, r.Consumer, r.Pacer); !may {
		return driver.Leased{Next: -1}, err
	}
	return call(ctx, s, ofConsumer("lease parked messages", r.Consumer), func(ctx context.Context) (leased driver.Leased, err error) {
		if err := checkLease(r.Limit, r.For); err != nil {
			return leased, err
		}
		r.Limit = min(r.Limit, maxLeased)
		if r.MaxBytes <= 0 {
			r.MaxBytes = math.MaxInt64
		}
		q := s.turns.Begin(r.Consumer)
		search := s.newSearch(r.Pacer)
		found, err := s.findDue(ctx, search.read, &r, &q)
		search.record(len(found.NoLane)+len(found.ChangedOrDue)+found.Walk.Steps, err)
		if err != nil {
			s.turns.Failed(&q)
			return leased, err
		}
		rows, left, walking := s.turns.End(&q, &found.DueFound, r.Limit)
		leased.Next = found.next
		switch {
		case left: // The limit has left due rows out.
			leased.Next = 0
		// The walk, which goes through all lanes a few at a time, is unfinished and has to continue soon.
		case walking && (leased.Next < 0 || leased.Next > WalkInterval):
			leased.Next = WalkInterval
		}
		if len(rows) > 0 {
			leased.Rows, err = s.leaseRows(ctx, &r, rows)
		}
		if len(leased.Rows) < len(rows) && bodyBytes(leased.Rows) >= r.MaxBytes { // The limit on bytes has left due rows out.
			leased.Next = 0
		}
		return leased, err
	})
}

func bodyBytes(rows []driver.ParkedRecord) (total int64) {
	for i := range rows {
		total += int64(len(rows[i].Message.Body))
	}
	return total
}

// leaseListed leases the rows in the list $1 that are still ready, until their bodies add up to $4 bytes. $2 is the
// length of the leases, and $3 names the worker. The rows of a lane must run in order, so in each lane it stops at the
// first row that another process has taken meanwhile.
//
// The table locked has the rows that it could lock. marked says for each listed row whether it was locked and fits into
// the bytes, and granted has those that follow no missed row of their lane.
//
// The CASE around IsReady hides the rows' state from PostgreSQL's planner. With stale statistics, the planner would
// otherwise scan all of inbox_parked_due for a few ids. The statement has no join, because a join might compare every
// row with every other.
//
// A new token is at least the current time in microseconds, so it increases even if a failover has lost the previous
// token.
var leaseListed = `with wanted as materialized {list $1 id bigint, lane text},
locked as materialized (select p.id, coalesce(length(p.body), 0) as size from @inbox_parked as p
  where p.id {in select wanted.id from wanted} and case when ` + IsReady + ` then true else false end order by p.id {try-lock p}),
marked as materialized (select w.id, w.lane, w.n, case when w.id in (
    select l.id from (select id, sum(size) over (order by id) - size as earlier from locked) as l where l.earlier < cast($4 as bigint))
  then 1 else 0 end as got from wanted as w),
granted as materialized (select o.id, o.place from (
    select m.id, m.lane, m.got, row_number() over lane as place, min(m.got) over lane as got_all
    from marked as m window lane as (partition by m.lane order by m.n)) as o
  where o.got = 1 and (o.lane = '' or o.got_all = 1))
update @inbox_parked as p set lease_until = {now} + {interval $2}, worker = $3, updated_at = {now},
  token = {greatest coalesce(p.token, 0) + 1, {micros {now}}},
  next_attempt_at = ` + DueIfFirst(`p.id in (select g.id from granted as g where g.place = 1)`, `{now} + {interval $2}`) + `
where p.id {in select g.id from granted as g} {replan}
returning ` + messageColumns + `, token`

// leaseRows leases those of the due rows that are still ready, and returns them with their messages, ordered by id.
func (s *Store) leaseRows(ctx context.Context, r *driver.LeaseRequest, due []DueRow) ([]driver.ParkedRecord, error) {
	wanted := List(due, func(row DueRow) []any { return []any{row.ID, hex.EncodeToString(row.Lane)} })
	rows, err := Query(ctx, s.write, statement(leaseListed, wanted, max(r.For.Microseconds(), 1), Text(r.Worker), r.MaxBytes).named(LeaseParked),
		func(row *driver.ParkedRecord) []any { return append(messageDest(row), &row.Lease.Token) })
	for i := range rows {
		rows[i].Lease.ID = rows[i].ID
	}
	slices.SortFunc(rows, byID)
	return rows, err
}

// Release implements [driver.Parker]. It ends the leases that still hold. A released row that waits in a lane becomes
// due only if it is the first of its lane.
func (s *Store) Release(ctx context.Context, leases []driver.Lease) error {
	const isFirst = `p.id = (select q.id from @inbox_parked as q
  where q.consumer = p.consumer and q.lane {is-lane p.lane} and {in-lanes q} order by q.lane, q.id limit 1)`
	const held = `with l as materialized (select p.id from ` + leasedRows + `
  and p.token = t.token and p.lease_until is not null order by p.id {lock p})
`
	return s.updateLeased(ctx, "release parked messages", ReleaseParked, leases, held+`update @inbox_parked as p
set lease_until = null, updated_at = {now}, next_attempt_at = `+DueIfFirst(isFirst, `{now}`)+` where p.id {in select l.id from l}`)
}

// leasedRows joins the leases $1, as t, with their rows p.
const leasedRows = `{list $1 id bigint, token bigint} as t join @inbox_parked as p on p.id = t.id where p.id {in-ids $1} {replan}`

// updateLeased commits the statement sql, which takes the list of leases as $1, followed by the arguments in more.
func (s *Store) updateLeased(ctx context.Context, op string, name Name, leases []driver.Lease, sql string, more ...any) error {
	if len(leases) == 0 {
		return nil
	}
	rows := List(leases, func(l driver.Lease) []any { return []any{l.ID, l.Token} })
	return s.db.Call(ctx, op, func(ctx context.Context) error {
		return s.write(ctx, statement(sql, append([]any{rows}, more...)...).named(name))
	})
}
