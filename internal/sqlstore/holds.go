package sqlstore

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// A hold, see package lanehold, is a lease without a token. So consumers leave the row alone until the hold ends, and
// so does a second retry. Its next_attempt_at is holdMark, by which inbox_parked_due finds it. That is a stored format.
const (
	holdMark = `{time 1000000}`

	// HasHold has no alias, like parkedColumns. The hold may have ended.
	HasHold = `(token is null and lease_until is not null and coalesce(next_attempt_at = ` + holdMark + `, false))`

	// NotRunning is true unless a process has leased parked row p.
	NotRunning = `(` + NotLeased + ` or ` + HasHold + `)`

	// IsDelayed is true of a parked row p that is due later although it has not run. A replay inserts its rows in that way.
	IsDelayed = `(p.state = 'retry' and p.attempts = 0 and p.reason <> 'postponed' and p.next_attempt_at > {now} and p.lease_until is null)`

	// maxHeld limits the result of Held.
	maxHeld = 10_000
)

// retryHeld is retryNow with a hold, whose length is the argument param.
func retryHeld(param string) string {
	return startOver + `, next_attempt_at = ` + holdMark + `, token = null, lease_until = {now} + {interval ` + param + `}`
}

// HoldRows returns the statement that retries and holds those of the rows that did not block their lanes, or were
// delayed.
func HoldRows(ids []int64, d time.Duration) Statement {
	const joinsLane = `p.lane <> {empty} and (p.state = 'dead' and ` + NotLeased + ` or ` + IsDelayed + `)`
	return ChangeParked(joinsLane, retryHeld(`$2`)).With(IDList(ids), d.Microseconds())
}

// WriterLister is a DB that has its own way to implement driver.LaneHolds.Writers. It reports false if it has not.
type WriterLister interface {
	Writers(ctx context.Context) (names []string, isOwn bool, err error)
}

// laneHolds implements driver.LaneHolds.
type laneHolds struct{ store *Store }

func (h laneHolds) Held(ctx context.Context, consumer string, pacer *retry.PollPacer) ([]driver.HeldRow, error) {
	// With an equality, PostgreSQL would drop the ORDER BY, and could read the unique index of a table that seems empty.
	const query = `select p.id, p.lane, {micros p.lease_until} ` + pendingInLane + ` and ` + dueAt + ` between ` + holdMark + ` and ` + holdMark + `
  and p.token is null and p.lease_until > {start} {replan} order by ` + dueAt + ` limit $2`
	return call(ctx, h.store, ofConsumer("find held messages", consumer), func(ctx context.Context) ([]driver.HeldRow, error) {
		search := h.store.newSearch(pacer)
		rows, err := Query(ctx, search.read, statement(query, consumer, maxHeld), func(r *driver.HeldRow) []any {
			return []any{&r.ID, (*laneColumn)(&r.Lane), &r.Until}
		})
		search.record(len(rows), err)
		return rows, err
	})
}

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

func (h laneHolds) Now(ctx context.Context) (time.Time, error) {
	if h.store.db.Dialect().Embedded {
		return time.Now().Truncate(time.Microsecond), nil // SQLite's own has only milliseconds.
	}
	return call(ctx, h.store, "read the clock", func(ctx context.Context) (now time.Time, err error) {
		return now, h.store.readOne(ctx, statement(`select {now}`), (*column.Time)(&now))
	})
}

func (h laneHolds) Instances(ctx context.Context, consumer string) ([]driver.Instance, error) {
	return h.store.Instances(ctx, consumer)
}

func (h laneHolds) Writers(ctx context.Context) ([]string, error) {
	db := h.store.db
	if db.Dialect().Embedded {
		return nil, nil // The only writer had ended before the rows were stored.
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
