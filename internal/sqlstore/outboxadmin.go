package sqlstore

import (
	"context"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file lists, retries and discards the outbox rows that an operator selects. outbox.go adds and relays them.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

// outboxCondition returns the condition on row o for a filter.
func outboxCondition(f *driver.OutboxFilter) *condition {
	where := newCondition()
	where.equal("o.destination", f.Destination)
	isOfKey := f.Tenant != "" && f.MessageKey != ""
	if !isOfKey {
		where.equal("o.tenant", f.Tenant)
	}
	keys := where.nested(func(cause *condition) {
		if isOfKey {
			cause.and(cause.arg(f.Tenant) + ` in (o.tenant, o.cause_tenant)`)
		}
		cause.equal("o.consumer", f.Consumer)
		cause.messageKeys("o.message_key", f.MessageKey, f.Prefix)
	})
	if f.AlsoJobKey {
		keys += ` or ` + where.nested(func(own *condition) {
			own.and(`o.job_key <> ''`)
			own.equal("o.tenant", f.Tenant)
			own.messageKeys("o.job_key", f.MessageKey, f.Prefix)
			if f.Consumer != "" {
				own.equal("o.destination", driver.JobDestination(f.Consumer))
			}
		})
	}
	where.and(`(` + keys + `)`)
	if len(f.IDs) > 0 {
		where.and("o.id {in-ids " + where.arg(IDList(f.IDs)) + "}")
	}
	if f.AfterID != 0 {
		where.and("o.id > " + where.arg(f.AfterID))
	}
	if len(f.BrokerKey) > 0 {
		where.and("o.broker_key = " + where.arg(f.BrokerKey))
	}
	// A scheduled row has not been sent yet, so no broker can have rejected it.
	if f.Refused && f.Scheduled {
		where.and("false")
	} else if f.Refused {
		where.and("o.attempts > 0")
	}
	return where
}

// outboxTable returns the table in which a filter selects rows.
func outboxTable(f *driver.OutboxFilter) string {
	if f.Scheduled {
		return "inbox_scheduled"
	}
	return "inbox_outbox"
}

// ListOutbox implements [driver.OutboxAdmin].
func (s *Store) ListOutbox(ctx context.Context, f driver.OutboxFilter, limit int) ([]driver.OutboxRecord, error) {
	return call(ctx, s, "list the outbox", func(ctx context.Context) ([]driver.OutboxRecord, error) {
		return ReadOutbox(ctx, s.db.Read, &f, limit, WithoutBodies)
	})
}

// OutboxContent says whether ReadOutbox also reads the messages' headers and bodies.
type OutboxContent bool

// The values of OutboxContent.
const (
	WithBodies    OutboxContent = true
	WithoutBodies OutboxContent = false
)

// ReadOutbox is the query of ListOutbox.
func ReadOutbox(ctx context.Context, run Runner, f *driver.OutboxFilter, limit int, content OutboxContent) ([]driver.OutboxRecord, error) {
	where := outboxCondition(f)
	columns := outboxColumns + `, o.retry_at is null and ` + laneIsHeld
	dest := func(r *driver.OutboxRecord) []any { return append(outboxDest(r), &r.Held) }
	if f.Scheduled {
		columns = scheduledColumns
		dest = scheduledDest
	}
	if content == WithBodies {
		columns += `, o.headers, o.body`
	}
	sql := `select ` + columns + `, ` + outboxSize + ` from @` + outboxTable(f) + ` as o where ` + where.sql + ` order by o.id limit ` + where.arg(max(limit, 0))
	return Query(ctx, run, statement(sql, where.args...), func(r *driver.OutboxRecord) []any {
		if content == WithBodies {
			return append(dest(r), (*headersColumn)(&r.Message.Headers), (*bytesColumn)(&r.Message.Body), &r.Size)
		}
		return append(dest(r), &r.Size)
	})
}

// RetryOutbox implements [driver.OutboxAdmin].
func (s *Store) RetryOutbox(ctx context.Context, f driver.OutboxFilter, limit int) (int, error) {
	if f.Scheduled {
		return 0, nil // Scheduled rows have no RetryAt.
	}
	return s.applyToOutbox(ctx, "retry outbox rows", &OutboxAction{Filter: f, Limit: limit, Retry: true})
}

// DiscardOutbox implements [driver.OutboxAdmin].
func (s *Store) DiscardOutbox(ctx context.Context, f driver.OutboxFilter, limit int) (int, error) {
	return s.applyToOutbox(ctx, "discard outbox rows", &OutboxAction{Filter: f, Limit: limit})
}

// applyToOutbox commits x, and returns the number of changed rows.
func (s *Store) applyToOutbox(ctx context.Context, op string, x *OutboxAction) (int, error) {
	change, args := x.change()
	return call(ctx, s, op, func(ctx context.Context) (int, error) { return s.count(ctx, change.With(args...)) })
}

// OutboxAction is an operator's retry or discard of outbox rows. Scheduled rows cannot be retried.
type OutboxAction struct {
	Filter driver.OutboxFilter
	Limit  int
	Retry  bool // true: retry the rejected rows now; false: delete the rows
}

func (x *OutboxAction) condition() *condition {
	where := outboxCondition(&x.Filter)
	if x.Retry {
		where.and("o.retry_at is not null")
	}
	return where
}

func (x *OutboxAction) change() (Change, []any) {
	where := x.condition()
	set := ""
	if x.Retry {
		set = `retry_at = null`
	}
	change := changeOutbox(&x.Filter, set, where, x.Limit)
	return change, where.args
}

// Count returns how many rows Apply would change.
func (x *OutboxAction) Count(ctx context.Context, run Runner) (n int, err error) {
	where := x.condition()
	err = run(ctx, statement(`select count(*) from @`+outboxTable(&x.Filter)+` as o where `+where.sql, where.args...).Scan(&n))
	return min(n, x.Limit), WrapNoSchema(err)
}

// Apply changes the rows, and passes each to changed with its Key, Destination, Attempts and Error.
func (x *OutboxAction) Apply(ctx context.Context, run Runner, changed func(*driver.OutboxRecord)) error {
	change, args := x.change()
	change.Returning = ofKey + `, destination, attempts, error`
	change.InChunks = true
	if x.Filter.Scheduled {
		change.Returning = ofKey + `, destination, 0, cast('' as text)`
	}
	return WrapNoSchema(run(ctx, change.With(args...).Each(func(rows Rows) error {
		var r driver.OutboxRecord
		err := rows.Scan(&r.Tenant, &r.Consumer, &r.MessageKey, &r.Destination, &r.Attempts, &r.Error)
		changed(&r)
		return err
	})))
}

// changeOutbox returns the Change of the oldest rows that match where, up to limit. If set is empty, the Change deletes
// them. It adds limit to the arguments of where.
func changeOutbox(f *driver.OutboxFilter, set string, where *condition, limit int) Change {
	order := `order by o.id limit ` + where.arg(max(limit, 0))
	return Change{Table: outboxTable(f), As: "o", Where: where.sql, Order: order, Lock: "lock-across", Route: where.sql, Set: set}
}
