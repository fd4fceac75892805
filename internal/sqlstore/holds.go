package sqlstore

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file stores and releases holds. When a retry or a replay adds a parked row to a lane (a group of messages that
// run in order), a handler of that lane may still be running. A hold keeps the row from running until that handler has
// ended; see package lanehold.
//
// A hold is stored as a lease without a token. So consumers leave the row alone until the hold ends, and so does a
// second retry. The row's next_attempt_at is the fixed time holdMark, by which the index inbox_parked_due finds held
// rows. This is a stored format.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan} only guides the planner.
const (
	holdMark = `{time 1000000}`

	// HasHold is true if a parked row has a hold, even one that has expired. Its columns have no table alias, so that
	// parkedColumns can use it.
	HasHold = `(token is null and lease_until is not null and coalesce(next_attempt_at = ` + holdMark + `, false))`

	// NotRunning is true unless a process has leased parked row p to run its message. Unlike NotLeased, it is true for
	// a held row.
	NotRunning = `(` + NotLeased + ` or ` + HasHold + `)`

	// IsDelayed is true of a parked row p that is due later although it has not run. An operator's replay of old
	// messages inserts its rows in that way.
	IsDelayed = `(p.state = 'retry' and p.attempts = 0 and p.reason <> 'postponed' and p.next_attempt_at > {now} and p.lease_until is null)`

	// maxHeld limits the result of Held.
	maxHeld = 10_000
)

// retryHeld returns the assignments that retry a parked row with a hold. param is the placeholder for the hold's length
// in microseconds.
func retryHeld(param string) string {
	return startOver + `, next_attempt_at = ` + holdMark + `, token = null, lease_until = {now} + {interval ` + param + `}`
}

// HoldRows returns the statement that retries parked rows and holds them for d. It changes only the rows that have a
// lane, and that are either dead letters without a lease or delayed (see IsDelayed).
func HoldRows(ids []int64, d time.Duration) Statement {
	const joinsLane = `p.lane <> {empty} and (p.state = 'dead' and ` + NotLeased + ` or ` + IsDelayed + `)`
	return ChangeParked(joinsLane, retryHeld(`$2`)).With(IDList(ids), d.Microseconds())
}

// WriterLister is a DB that may have its own way to implement driver.LaneHolds.Writers. If it returns false for isOwn,
// the store uses its query for PostgreSQL.
type WriterLister interface {
	Writers(ctx context.Context) (names []string, isOwn bool, err error)
}

// laneHolds implements driver.LaneHolds.
type laneHolds struct{ store *Store }

// Held implements driver.LaneHolds. It returns the consumer's rows whose holds have not ended. pendingInLane selects
// the rows p that have a lane and will run, and dueAt is their next_attempt_at. pacer gets the cost of the query.
func (h laneHolds) Held(ctx context.Context, consumer string, pacer *retry.PollPacer) ([]driver.HeldRow, error) {
	// The query uses BETWEEN for a single value. With an equality, PostgreSQL would drop the ORDER BY, and could read
	// the unique index of a table that seems empty.
	const query = `select p.id, p.lane, {micros p.lease_until} ` + pendingInLane + ` and ` + dueAt + ` between ` + holdMark + ` and ` + holdMark + `
  and p.token is null and p.lease_until > {start} {replan} order by ` + dueAt + ` limit $2`
	if may, err := h.store.mayHaveDueRows(ctx, consumer, pacer); !may {
		return nil, err
	}
	return call(ctx, h.store, ofConsumer("find held messages", consumer), func(ctx context.Context) ([]driver.HeldRow, error) {
		search := h.store.newSearch(pacer)
		rows, err := Query(ctx, search.read, statement(query, consumer, maxHeld), func(r *driver.HeldRow) []any {
			return []any{&r.ID, (*laneColumn)(&r.Lane), &r.Until}
		})
		search.record(len(rows), err)
		return rows, err
	})
}

// Release implements driver.LaneHolds. It ends the holds, and makes the rows due. It recognizes a hold by its end time,
// and so skips a row that was held again after it was read.
func (h laneHolds) Release(ctx context.Context, rows []driver.HeldRow) error {
	release := ChangeParked(`p.token is null and p.lease_until {in-times $2}`, `lease_until = null, next_attempt_at = {now}`)
	const batchSize = 500
	return h.store.db.Call(ctx, "release held messages", func(ctx context.Context) error {
		for batch := range slices.Chunk(rows, batchSize) {
			var ids, ends []int64
			for _, row := range batch {
				ids = append(ids, row.ID)
				ends = append(ends, row.Until)
			}
			if err := h.store.write(ctx, release.With(IDList(ids), IDList(ends))); err != nil {
				return err
			}
		}
		return nil
	})
}

// Now implements driver.LaneHolds.
func (h laneHolds) Now(ctx context.Context) (time.Time, error) {
	if h.store.db.Dialect().Embedded {
		return time.Now().Truncate(time.Microsecond), nil // SQLite's own clock has only milliseconds.
	}
	return call(ctx, h.store, "read the clock", func(ctx context.Context) (now time.Time, err error) {
		return now, h.store.readOne(ctx, statement(`select {now}`), (*column.Time)(&now))
	})
}

// Instances implements driver.LaneHolds.
func (h laneHolds) Instances(ctx context.Context, consumer string) ([]driver.Instance, error) {
	return h.store.Instances(ctx, consumer)
}

// Writers implements driver.LaneHolds. It names the open transactions that may have claimed a key. On PostgreSQL, those
// are the ones that hold a write lock on table inbox.
func (h laneHolds) Writers(ctx context.Context) ([]string, error) {
	db := h.store.db
	if db.Dialect().Embedded {
		return nil, nil // SQLite has one writer at a time, so any earlier writer had ended before the held rows were stored.
	}
	return call(ctx, h.store, "list the open transactions", func(ctx context.Context) ([]string, error) {
		if lister, ok := db.(WriterLister); ok {
			if names, isOwn, err := lister.Writers(ctx); isOwn {
				return names, err
			}
		}
		// Every role may read pg_locks.
		return Query(ctx, db.Read, statement(`select l.virtualtransaction from pg_locks as l
where l.relation = $1::text::regclass and l.mode = 'RowExclusiveLock'
  and l.database = (select d.oid from pg_database as d where d.datname = current_database())`, db.Dialect().Prefix()+"inbox"),
			func(name *string) []any { return []any{name} })
	})
}

// LeasedKeys implements driver.LaneHolds. It lists the consumer's keys that have a live lease, such as those of running
// pipelines. Each name is a tenant and a key, separated by NUL.
func (h laneHolds) LeasedKeys(ctx context.Context, consumer string) ([]string, error) {
	const query = `select tenant, message_key from @inbox where consumer = $1 and status = 'processing' and lease_until > {now}`
	return call(ctx, h.store, ofConsumer("list the leased keys", consumer), func(ctx context.Context) (names []string, err error) {
		keys, err := Query(ctx, h.store.db.Read, statement(query, consumer), func(k *driver.Key) []any { return []any{&k.Tenant, &k.MessageKey} })
		for _, k := range keys {
			names = append(names, k.Tenant+"\x00"+k.MessageKey)
		}
		return names, err
	})
}
