package sqlstore

import (
	"context"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/column"
)

// CountOutbox implements [driver.OutboxQueue].
func (s *Store) CountOutbox(ctx context.Context) ([]driver.OutboxBacklog, error) {
	return callOutbox(ctx, s, "count the outbox", func(ctx context.Context) ([]driver.OutboxBacklog, error) {
		return query(ctx, s.db.Read, statement(`select destination, count(*), count(*) filter (where attempts > 0), min(created_at)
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
	where.messageKey("o.message_key", f.MessageKey)
	if len(f.IDs) > 0 {
		where.and("o.id {in-ids " + where.arg(IDList(f.IDs)) + "}")
	}
	if f.AfterID != 0 {
		where.and("o.id > " + where.arg(f.AfterID))
	}
	if len(f.BrokerKey) > 0 {
		where.and("o.broker_key = " + where.arg(f.BrokerKey))
	}
	if f.Refused {
		where.and("o.attempts > 0")
	}
	return where
}

// ListOutbox implements [driver.OutboxAdmin].
func (s *Store) ListOutbox(ctx context.Context, f driver.OutboxFilter, limit int) ([]driver.OutboxRecord, error) {
	where := outboxCondition(&f)
	sql := `select ` + outboxColumns + `, ` + outboxSize + `, o.retry_at is null and ` + laneIsHeld + `
from @inbox_outbox as o where ` + where.sql + ` order by o.id limit ` + where.arg(max(limit, 0))
	return callOutbox(ctx, s, "list the outbox", func(ctx context.Context) ([]driver.OutboxRecord, error) {
		return query(ctx, s.db.Read, statement(sql, where.args...), func(r *driver.OutboxRecord) []any {
			return append(outboxDest(r), &r.Size, &r.Held)
		})
	})
}

// RetryOutbox implements [driver.OutboxAdmin].
func (s *Store) RetryOutbox(ctx context.Context, f driver.OutboxFilter, limit int) (int, error) {
	where := outboxCondition(&f)
	where.and("o.retry_at is not null")
	return callOutbox(ctx, s, "retry outbox rows", func(ctx context.Context) (int, error) {
		return s.changeOutbox(ctx, `update @inbox_outbox as o set retry_at = null`, where, limit)
	})
}

// DiscardOutbox implements [driver.OutboxAdmin].
func (s *Store) DiscardOutbox(ctx context.Context, f driver.OutboxFilter, limit int) (int, error) {
	return callOutbox(ctx, s, "discard outbox rows", func(ctx context.Context) (int, error) {
		return s.changeOutbox(ctx, `delete from @inbox_outbox as o`, outboxCondition(&f), limit)
	})
}

// changeOutbox applies an UPDATE or DELETE of inbox_outbox as o to the oldest rows that match, up to limit.
func (s *Store) changeOutbox(ctx context.Context, change string, where *condition, limit int) (int, error) {
	sql := `with l as materialized (select o.tenant, o.id from @inbox_outbox as o where ` + where.sql + `
  order by o.id limit ` + where.arg(max(limit, 0)) + ` {lock-across o})
` + change + ` where (tenant, id) in (select * from l) {route ` + where.sql + `}`
	return s.update(ctx, sql, where.args...)
}
