package sqlstore

import (
	"context"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// CountOutbox implements [driver.OutboxQueue].
func (s *Store) CountOutbox(ctx context.Context) ([]driver.OutboxBacklog, error) {
	return call(ctx, s, "count the outbox", func(ctx context.Context) ([]driver.OutboxBacklog, error) {
		return Query(ctx, s.db.Read, statement(`select destination, count(*), count(*) filter (where attempts > 0), min(created_at)
from @inbox_outbox group by destination order by destination`), func(b *driver.OutboxBacklog) []any {
			return []any{&b.Destination, &b.Messages, &b.Refused, (*column.Time)(&b.Oldest)}
		})
	})
}

// outboxCondition returns the condition on row o for a filter.
func outboxCondition(f *driver.OutboxFilter) *condition {
	where := newCondition()
	where.equal("o.destination", f.Destination)
	where.equal("o.tenant", f.Tenant)
	where.equal("o.consumer", f.Consumer)
	where.messageKeys("o.message_key", f.MessageKey, f.Prefix)
	if len(f.IDs) > 0 {
		where.and("o.id {in-ids " + where.arg(IDList(f.IDs)) + "}")
	}
	if f.AfterID != 0 {
		where.and("o.id > " + where.arg(f.AfterID))
	}
	if len(f.BrokerKey) > 0 {
		where.and("o.broker_key = " + where.arg(f.BrokerKey))
	}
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
		return ReadOutbox(ctx, s.db.Read, &f, limit, false)
	})
}

// ReadOutbox is the query of ListOutbox. With bodies it also reads the headers and bodies.
func ReadOutbox(ctx context.Context, run Runner, f *driver.OutboxFilter, limit int, bodies bool) ([]driver.OutboxRecord, error) {
	where := outboxCondition(f)
	columns := outboxColumns + `, o.retry_at is null and ` + laneIsHeld
	dest := func(r *driver.OutboxRecord) []any { return append(outboxDest(r), &r.Held) }
	if f.Scheduled {
		columns = scheduledColumns
		dest = scheduledDest
	}
	if bodies {
		columns += `, o.headers, o.body`
	}
	sql := `select ` + columns + `, ` + outboxSize + ` from @` + outboxTable(f) + ` as o where ` + where.sql + ` order by o.id limit ` + where.arg(max(limit, 0))
	return Query(ctx, run, statement(sql, where.args...), func(r *driver.OutboxRecord) []any {
		if bodies {
			return append(dest(r), (*headersColumn)(&r.Message.Headers), (*bytesColumn)(&r.Message.Body), &r.Size)
		}
		return append(dest(r), &r.Size)
	})
}

// RetryOutbox implements [driver.OutboxAdmin].
func (s *Store) RetryOutbox(ctx context.Context, f driver.OutboxFilter, limit int) (int, error) {
	if f.Scheduled {
		return 0, nil // None has a RetryAt.
	}
	return s.applyToOutbox(ctx, "retry outbox rows", &OutboxAction{Filter: f, Limit: limit, Retry: true})
}

// DiscardOutbox implements [driver.OutboxAdmin].
func (s *Store) DiscardOutbox(ctx context.Context, f driver.OutboxFilter, limit int) (int, error) {
	return s.applyToOutbox(ctx, "discard outbox rows", &OutboxAction{Filter: f, Limit: limit})
}

func (s *Store) applyToOutbox(ctx context.Context, op string, x *OutboxAction) (int, error) {
	change, args := x.change()
	return call(ctx, s, op, func(ctx context.Context) (int, error) { return s.count(ctx, change.With(args...)) })
}

// OutboxAction is an operator's retry or discard of outbox rows. Scheduled rows cannot be retried.
type OutboxAction struct {
	Filter driver.OutboxFilter
	Limit  int
	Retry  bool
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

// changeOutbox returns the Change of the oldest rows that match, up to limit. It adds an argument to where.
func changeOutbox(f *driver.OutboxFilter, set string, where *condition, limit int) Change {
	order := `order by o.id limit ` + where.arg(max(limit, 0))
	return Change{Table: outboxTable(f), As: "o", Where: where.sql, Order: order, Lock: "lock-across", Route: where.sql, Set: set}
}
