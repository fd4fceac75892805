package sqlstore

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// This file has the SQL of inbox_scheduled, which holds the outbox messages that are due later, and the timers of jobs.
// When a row is due, a relay moves it into inbox_outbox. The rows of one lane (ordering group) must be moved in order.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan}, {force-index}, {indexed-by}
// and {read-by-index} only guide the planner. {filter X} is the condition X, for which PostgreSQL then uses no index.
// {found-by}, {of-timer} and {of-message} make PostgreSQL choose a certain index, and {route} adds a condition that
// only Citus needs.

const (
	// maxMoveBytes limits the total size of the rows in one move. The first row is moved even if it is larger.
	maxMoveBytes = 4 << 20

	// dueScheduled selects the due rows of a destination, which has to be appended.
	dueScheduled = `from @inbox_scheduled as o {indexed-by inbox_scheduled_due} where o.due_at <= {start} and o.destination = `

	scheduledColumns = `o.id, o.lane, o.tenant, o.consumer, o.message_key, o.destination, o.message_id, o.broker_key, o.created_at, o.due_at, o.job_key`

	// lockMoves serializes the moves of a destination. Otherwise a later row could commit first, and be sent first. It
	// locks the lease row of bucket -1, which no lane uses.
	lockMoves = `insert into @inbox_outbox_leases (destination, bucket, token, lease_until) values ($1, -1, 0, {-infinity})
on conflict (destination, bucket) do update set token = 0`

	// lockScheduled locks the rows $1, and skips those that are locked already. On Citus it takes no lock. It checks
	// their due time again, because a timer may have been replaced since it was found.
	lockScheduled = `select o.id from @inbox_scheduled as o {force-index primary}
where o.id {in-ids $1} and {filter o.due_at <= {start}} order by o.id {try-lock-across o}`
)

func scheduledDest(r *driver.OutboxRecord) []any {
	return []any{
		&r.ID, &r.Lane, &r.Tenant, &r.Consumer, &r.MessageKey, &r.Destination, &r.Message.ID, (*bytesColumn)(&r.Message.Key),
		(*column.Time)(&r.Message.Time), (*column.Time)(&r.DueAt), &r.JobKey,
	}
}

// PollScheduled implements [driver.ScheduleQueue].
func (s *Store) PollScheduled(ctx context.Context, destinations []string, pacer *retry.PollPacer) ([]string, error) {
	return call(ctx, s, "poll scheduled messages", func(ctx context.Context) ([]string, error) {
		return s.destinationsWhere(ctx, pacer, destinations, func(destination string) string {
			return `(select o.id ` + dueScheduled + destination + ` order by o.due_at, o.id limit 1) is not null`
		})
	})
}

// MoveScheduled implements [driver.ScheduleQueue]. The rows pass through this process, because the order of the
// ids that INSERT ... SELECT assigns on Citus is not defined.
func (s *Store) MoveScheduled(ctx context.Context, destination string, limit int) ([]driver.OutboxRecord, error) {
	return call(ctx, s, "move scheduled messages", func(ctx context.Context) (moved []driver.OutboxRecord, err error) {
		err = s.transact(ctx, func(run Runner) (err error) {
			ids, err := lockDue(ctx, run, destination, limit)
			moved = nil
			if err == nil && len(ids) > 0 {
				moved, err = move(ctx, s.db.Dialect(), run, ids)
			}
			return err
		})
		return moved, err
	})
}

// lockDue locks the rows to move, and returns their ids in order. It skips a row that an open transaction has canceled,
// together with the rest of that row's lane, because the transaction may last long and may roll back. On Citus the row
// cannot be skipped, so the move waits for that transaction.
func lockDue(ctx context.Context, run Runner, destination string, limit int) (ids []int64, err error) {
	var due []driver.OutboxEntry
	err = run(ctx, statement(`{read-by-index}`), statement(`{end-if-idle}`), statement(lockMoves, destination),
		collect(statement(`select o.id, o.lane, `+outboxSize+` `+dueScheduled+`$1 order by o.due_at, o.id limit $2`, destination, max(limit, 0)),
			&due, func(e *driver.OutboxEntry) []any { return []any{&e.ID, &e.Lane, &e.Size} }))
	if err != nil || len(due) == 0 {
		return nil, err
	}
	locked, err := Query(ctx, run, statement(lockScheduled, List(due, func(e driver.OutboxEntry) []any { return []any{e.ID} })).named(LockScheduled),
		func(id *int64) []any { return []any{id} })
	slices.Sort(locked)
	bytes := 0
	// held has the lanes in which a row could not be locked. Their later rows must not be moved ahead of it.
	held := map[int64]bool{}
	for _, row := range due {
		if _, ours := slices.BinarySearch(locked, row.ID); !ours || held[row.Lane] {
			held[row.Lane] = true
			continue
		}
		bytes += row.Size
		if bytes > maxMoveBytes && len(ids) > 0 {
			break
		}
		ids = append(ids, row.ID)
	}
	return ids, err
}

// move deletes the rows with these ids from inbox_scheduled, and inserts them into the outbox. It inserts only the rows
// that its own DELETE returns, and returns them without headers and bodies.
func move(ctx context.Context, d *Dialect, run Runner, ids []int64) ([]driver.OutboxRecord, error) {
	if err := d.skipUsedIDs(ctx, run, "inbox_outbox", ""); err != nil {
		return nil, err
	}
	rows, err := Query(ctx, run, Change{Table: "inbox_scheduled", As: "o",
		Where:     `{found-by from @inbox_scheduled as f where f.id {in-ids $1} order by f.id} {filter o.id {in-ids $1}} {route o.due_at <= {start}}`,
		Returning: `id, lane, tenant, consumer, message_key, destination, message_id, broker_key, created_at, due_at, job_key, cause_tenant, headers, body`}.With(IDList(ids)),
		func(r *driver.OutboxRecord) []any {
			return append(scheduledDest(r), &r.CauseTenant, (*headersColumn)(&r.Message.Headers), (*bytesColumn)(&r.Message.Body))
		})
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	slices.SortFunc(rows, func(a, b driver.OutboxRecord) int { return cmp.Or(a.DueAt.Compare(b.DueAt), cmp.Compare(a.ID, b.ID)) })
	inserts := insertMoved.statements(rows, func(r *driver.OutboxRecord) []any {
		// In the outbox, a row counts as created when it became due, or when it was added if that is later.
		return append(insertedArgs(r), max(r.DueAt.UnixMicro(), r.Message.Time.UnixMicro()))
	})
	for i := range rows {
		rows[i].Message.Headers = nil
		rows[i].Message.Body = nil
		rows[i].CauseTenant = nil
	}
	return rows, run(ctx, inserts...)
}

// scanLanes returns the oldest ready rows of the lanes $2. It reads the destination's whole backlog, because an index
// by lane would slow down every Add. So it has to do little work per row. IS TRUE makes PostgreSQL look the lanes up in
// a hash table; with a join, it may compare each row with each lane. MATERIALIZED keeps PostgreSQL from reading the
// table through an index.
//
// A lane that a rejected row blocks is left out as a whole. On Citus that includes the lane's rows of other tenants,
// which are not blocked; ScanOutbox finds those.
const scanLanes = `with l as materialized (select o.id, o.lane, ` + outboxSize + ` as size ` + queuedRows + `$1
  and (o.lane in (select t.id from {list $2 id bigint} as t)) is true)
select l.id, l.lane, l.size from l
where l.lane not in (select h.lane from @inbox_outbox as h {indexed-by inbox_outbox_held} where h.destination = $1 and h.retry_at is not null
  and (h.lane in (select t.id from {list $2 id bigint} as t)) is true) order by l.id limit $3`

// ScanLanes implements [driver.ScheduleQueue].
func (s *Store) ScanLanes(ctx context.Context, destination string, lanes []int64, limit int) ([]driver.OutboxEntry, error) {
	return call(ctx, s, "scan lanes of the outbox", func(ctx context.Context) ([]driver.OutboxEntry, error) {
		return Query(ctx, s.db.Read, statement(scanLanes, destination, IDList(lanes), limit),
			func(e *driver.OutboxEntry) []any { return []any{&e.ID, &e.Lane, &e.Size} })
	})
}

const (
	maxScheduledDestinations = 1000

	// nextScheduled finds the first row of the destination after $1. GROUP BY would read all rows.
	nextScheduled = `select o.destination, o.due_at, o.created_at, {now} from @inbox_scheduled as o {indexed-by inbox_scheduled_due}
where o.destination > $1 order by o.destination, o.due_at, o.id limit 1`

	// countScheduled counts up to $2 rows of destination $1. Its ORDER BY matches the index. Without it, PostgreSQL may
	// search the whole table for a destination's rows.
	countScheduled = `select count(*) from (select o.due_at from @inbox_scheduled as o {indexed-by inbox_scheduled_due}
where o.destination = $1 order by o.due_at {limit-across $2}) as some_rows`
)

// CountScheduled implements [driver.OutboxQueue]. It skips from one destination to the next in the index, and counts up
// to limit rows of each.
func (s *Store) CountScheduled(ctx context.Context, limit int) ([]driver.ScheduledBacklog, error) {
	return call(ctx, s, "count scheduled messages", func(ctx context.Context) (all []driver.ScheduledBacklog, _ error) {
		for after := ""; len(all) < maxScheduledDestinations; {
			var b driver.ScheduledBacklog
			var due, created, now time.Time
			var found bool
			err := s.readByIndex(ctx, statement(nextScheduled, after).ScanIfAny(&found, &b.Destination, (*column.Time)(&due), (*column.Time)(&created), (*column.Time)(&now)))
			if err != nil || !found {
				return all, err
			}
			if err := s.readByIndex(ctx, statement(countScheduled, b.Destination, limit).Scan(&b.Messages)); err != nil {
				return nil, err
			}
			b.Overdue = max(now.Sub(timestamp.Latest(due, created)), 0)
			all = append(all, b)
			after = b.Destination
		}
		return all, nil
	})
}
