package sqlstore

import (
	"cmp"
	"context"
	"errors"

	"github.com/ackafter/ackafter/inbox/driver"
)

// Erase implements [driver.Eraser].
func (s *Store) Erase(ctx context.Context, r driver.EraseRequest) (done driver.Erased, err error) {
	err = s.db.Call(ctx, "erase", func(ctx context.Context) error {
		if err := r.Validate(); err != nil {
			return err
		}
		done, err = s.erase(ctx, &r)
		return err
	})
	return done, err
}

func (s *Store) erase(ctx context.Context, r *driver.EraseRequest) (done driver.Erased, err error) {
	// The columns have no alias, so the condition applies to the innermost table of each statement.
	where := newCondition()
	where.equal("tenant", r.Tenant)
	where.equal("consumer", r.Consumer)
	where.messageKey("message_key", r.MessageKey)

	// Parked messages come first, so that none of them runs and stores a result afterwards.
	if done.Parked, err = s.eraseParked(ctx, r, *where); err != nil {
		return done, err
	}
	if r.Keys {
		done.Keys, done.Left, err = s.deleteKeys(ctx, r.Limit, *where)
	} else {
		done.Results, err = s.eraseResults(ctx, r.Limit, *where)
	}
	if err != nil {
		return done, err
	}
	for _, scheduled := range []bool{true, false} { // In this order, a row that a relay moves meanwhile is found.
		f := r.OutboxFilter()
		f.Scheduled = scheduled
		n, denied, err := s.eraseOutbox(ctx, &f, r.Limit)
		if err != nil {
			return done, err
		}
		done.Outbox, done.OutboxDenied, done.Left = done.Outbox+n, done.OutboxDenied || denied, done.Left || n == r.Limit
	}
	done.Left = done.Left || done.Parked == r.Limit || done.Results == r.Limit
	err = s.db.Read(ctx, statement(`select (select count(*) from @inbox_parked where `+where.sql+` and lease_until > {now})
  + (select count(*) from @inbox as i where `+where.sql+` and `+inProgress+`)`, where.args...).scan(&done.Busy))
	return done, err
}

const (
	// inProgress is true if row i of table inbox has a live lease.
	inProgress = `(i.status = 'processing' and i.lease_until is not null and i.lease_until > {now})`

	// stepsAtRest is true if the key of step s is not in progress.
	stepsAtRest = `not exists (select 1 from @inbox as i
  where i.tenant = s.tenant and i.consumer = s.consumer and i.message_key = s.message_key and ` + inProgress + `)`
)

// eraseParked discards parked messages. With r.Keys it also deletes their rows.
func (s *Store) eraseParked(ctx context.Context, r *driver.EraseRequest, where condition) (int, error) {
	if !r.Keys {
		where.and(`p.state <> 'discarded'`)
	}
	sql := `select p.id from @inbox_parked as p where ` + where.sql + ` and ` + notLeased + ` order by p.id limit ` + where.arg(r.Limit)
	ids, err := query(ctx, s.db.Read, statement(sql, where.args...), func(id *int64) []any { return []any{id} })
	if err != nil || len(ids) == 0 {
		return 0, err
	}
	n, err := s.discard(ctx, ids, r.Note)
	if err != nil || !r.Keys {
		return n, err
	}
	return s.update(ctx, `delete from @inbox_parked where id {in-ids $1} and state = 'discarded'`, IDList(ids))
}

// eraseOutbox deletes unpublished messages. A service without an outbox may lack its table or its
// privileges. But a role that sees matching rows and cannot delete them gets an error.
func (s *Store) eraseOutbox(ctx context.Context, f *driver.OutboxFilter, limit int) (n int, denied bool, err error) {
	where := outboxCondition(f)
	found, err := exists(ctx, s.db.Read, `from `+outboxTable(f)+` where `+where.sql, where.args...)
	denied = HasState(err, InsufficientPrivilege)
	if denied || errors.Is(WrapNoOutbox(err), driver.ErrNoSchema) {
		return 0, denied, nil
	}
	if found {
		n, err = s.discardOutbox(ctx, f, limit)
	}
	return n, false, err
}

// changeKeys applies an UPDATE or DELETE of inbox as i to up to limit rows that are not in progress.
func (s *Store) changeKeys(ctx context.Context, change string, limit int, where condition) (int, error) {
	sql := `with l as materialized (select i.tenant, i.consumer, i.message_key from @inbox as i where ` + where.sql + ` and not ` + inProgress + `
  order by i.tenant, i.consumer, i.message_key limit ` + where.arg(limit) + ` {lock-across i})
` + change + ` where (tenant, consumer, message_key) in (select * from l) {route ` + where.sql + ` and not ` + inProgress + `}`
	return s.update(ctx, sql, where.args...)
}

// eraseResults erases the results of keys, the data of their steps, and the lanes of discarded rows.
func (s *Store) eraseResults(ctx context.Context, limit int, where condition) (int, error) {
	withResult := where
	withResult.and(`(i.result is not null or i.result_meta is not null)`)
	n, err := s.changeKeys(ctx, `update @inbox as i set result = null, result_meta = null`, limit, withResult)
	if err != nil {
		return 0, err
	}
	for _, sql := range []string{
		`update @inbox_steps as s set request = null, result = null, error = '' where ` + stepsAtRest,
		`update @inbox_parked set lane = {empty} where state = 'discarded' and lane <> {empty}`,
	} {
		if _, err := s.update(ctx, sql+` and `+where.sql, where.args...); err != nil {
			return n, err
		}
	}
	return n, nil
}

// deleteKeys deletes keys with their steps, replays and crash marks. n is driver.Erased.Keys.
func (s *Store) deleteKeys(ctx context.Context, limit int, where condition) (n int, left bool, err error) {
	keys, err := s.changeKeys(ctx, `delete from @inbox as i`, limit, where)
	if err != nil {
		return 0, false, err
	}
	others := 0
	for _, sql := range []string{
		`delete from @inbox_steps as s where ` + stepsAtRest + ` and `,
		`delete from @inbox_replays where `,
		`delete from @inbox_starts where `,
	} {
		deleted, err := s.update(ctx, sql+where.sql, where.args...)
		if err != nil {
			return keys, keys == limit, err
		}
		others = max(others, deleted)
	}
	return cmp.Or(keys, others), keys == limit, nil
}
