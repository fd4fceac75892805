package sqlstore

import (
	"context"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/column"
)

// CountOutbox implements [driver.OutboxQueue].
func (s *Store) CountOutbox(ctx context.Context) ([]driver.OutboxBacklog, error) {
	return callOutbox(ctx, s, "count the outbox", func(ctx context.Context) ([]driver.OutboxBacklog, error) {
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
	where := outboxCondition(&f)
	columns, dest := outboxColumns+`, o.retry_at is null and `+laneIsHeld, func(r *driver.OutboxRecord) []any { return append(outboxDest(r), &r.Held) }
	if f.Scheduled {
		columns, dest = scheduledColumns, scheduledDest
	}
	sql := `select ` + columns + `, ` + outboxSize + ` from @` + outboxTable(&f) + ` as o where ` + where.sql + ` order by o.id limit ` + where.arg(max(limit, 0))
	return callOutbox(ctx, s, "list the outbox", func(ctx context.Context) ([]driver.OutboxRecord, error) {
		return Query(ctx, s.db.Read, statement(sql, where.args...), func(r *driver.OutboxRecord) []any {
			return append(dest(r), &r.Size)
		})
	})
}

// RetryOutbox implements [driver.OutboxAdmin].
func (s *Store) RetryOutbox(ctx context.Context, f driver.OutboxFilter, limit int) (int, error) {
	if f.Scheduled {
		return 0, nil // None has a RetryAt.
	}
	where := outboxCondition(&f)
	where.and("o.retry_at is not null")
	return callOutbox(ctx, s, "retry outbox rows", func(ctx context.Context) (int, error) {
		return s.changeOutbox(ctx, outboxTable(&f), `retry_at = null`, where, limit)
	})
}

// DiscardOutbox implements [driver.OutboxAdmin].
func (s *Store) DiscardOutbox(ctx context.Context, f driver.OutboxFilter, limit int) (int, error) {
	return callOutbox(ctx, s, "discard outbox rows", func(ctx context.Context) (int, error) {
		return s.discardOutbox(ctx, &f, limit)
	})
}

func (s *Store) discardOutbox(ctx context.Context, f *driver.OutboxFilter, limit int) (int, error) {
	return s.changeOutbox(ctx, outboxTable(f), "", outboxCondition(f), limit)
}

// changeOutbox applies a Change.Set to the oldest rows of an outboxTable that match, up to limit.
func (s *Store) changeOutbox(ctx context.Context, table, set string, where *condition, limit int) (int, error) {
	order := `order by o.id limit ` + where.arg(max(limit, 0))
	return s.count(ctx, Change{Table: table, As: "o", Where: where.sql, Order: order, Lock: "lock-across", Route: where.sql, Set: set}.With(where.args...))
}
