package apptest

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file reads the App's pending work from the database. The type Harness is declared in harness.go.

// tables is a snapshot of the App's pending work in the database. The Harness uses it to decide whether the App is
// idle, and how far to advance.
type tables struct {
	now    time.Time
	parked []parkedRow // the retries, waiting messages and dead letters, in the order of their ids
	timers []timer     // for each destination, the earliest ordinary timer and the earliest frozen one (see frozen.go)
	queued []string    // the destinations that have rows in the outbox

	untilSlot time.Duration // until the next slot of a schedule; zero without schedules
}

type parkedRow struct {
	id                    int64
	consumer, tenant, key string
	lane                  []byte
	state                 driver.ParkedState
	due, updated          time.Time
	leaseEnd              time.Time // zero without a lease
}

type timer struct {
	destination string
	due         time.Time
}

// readTables reads the pending work. It reads the tables in the order in which rows move between them, such as the
// timers before the outbox, so it cannot miss a row that moves meanwhile.
func (h *Harness) readTables(ctx context.Context) (*tables, error) {
	var t tables
	err := h.db.Call(ctx, "read the pending work", func(ctx context.Context) (err error) {
		t.parked, err = sqlstore.Query(ctx, h.db.Read, sqlstore.Statement{SQL: `select id, consumer, tenant, message_key, lane, state,
  case when state = 'retry' then coalesce(next_attempt_at, parked_at) end, updated_at, lease_until
from @inbox_parked where state <> 'discarded' order by id`},
			func(r *parkedRow) []any {
				return []any{
					&r.id, &r.consumer, &r.tenant, &r.key, &r.lane, (*string)(&r.state),
					(*column.Time)(&r.due), (*column.Time)(&r.updated), (*column.Time)(&r.leaseEnd),
				}
			})
		if err != nil {
			return err
		}
		const first = `select destination, min(due_at) from @inbox_scheduled where due_at `
		t.timers, err = sqlstore.Query(ctx, h.db.Read, sqlstore.Statement{
			SQL:  first + `< {time $1} group by destination union all ` + first + `>= {time $1} group by destination`,
			Args: []any{frozenEpoch.UnixMicro()},
		}, func(t *timer) []any { return []any{&t.destination, (*column.Time)(&t.due)} })
		if err != nil {
			return err
		}
		t.queued, err = sqlstore.Query(ctx, h.db.Read, sqlstore.Statement{SQL: `select distinct destination from @inbox_outbox`},
			func(name *string) []any { return []any{name} })
		if err != nil {
			return err
		}
		return h.db.Read(ctx, sqlstore.Statement{SQL: `select {now}`}.Scan((*column.Time)(&t.now)))
	})
	parts := &h.link.parts
	t.parked = slices.DeleteFunc(t.parked, func(r parkedRow) bool { return parts.loops[r.consumer] == nil })
	t.timers = slices.DeleteFunc(t.timers, func(t timer) bool { return !parts.reads(t.destination) })
	t.queued = slices.DeleteFunc(t.queued, func(name string) bool { return !parts.reads(name) })
	return &t, err
}

// reads reports whether the App takes the outbox's rows for a destination.
func (p *parts) reads(destination string) bool {
	return p.publishers[destination] != nil || p.app.Jobs[destination] != ""
}

// firstRunnable returns a parked message of the consumer that can run now or is leased, or nil.
func (t *tables) firstRunnable(consumer string, order driver.Order) *parkedRow {
	blocked := map[string]bool{}
	for i, row := range t.parked {
		if row.consumer != consumer || blocked[string(row.lane)] {
			continue
		}
		if row.state == driver.ParkedWaiting || row.state == driver.ParkedRetry && (t.untilRetry(row) <= 0 || !row.leaseEnd.IsZero()) {
			return &t.parked[i]
		}
		blocks := row.state == driver.ParkedRetry || order.BlockedByDead
		blocked[string(row.lane)] = order.Keep && len(row.lane) > 0 && blocks
	}
	return nil
}
