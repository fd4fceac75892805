package pgadvice

import (
	"context"

	"github.com/ackafter/ackafter/inbox"
)

// lockTimeoutCatchers names up to ten PL/pgSQL functions that catch a lock timeout and
// have no bare RAISE. It searches their source text, and leaves out those of extensions.
const lockTimeoutCatchers = `select coalesce(string_agg(x.name, ', ' order by x.name), '') from (
select distinct p.oid::regproc::text as name from pg_proc p join pg_language l on l.oid = p.prolang
where l.lanname = 'plpgsql'
  and p.prosrc ~* E'\\m(when|or)\\s+(others\\M|lock_not_available\\M|object_not_in_prerequisite_state\\M|sqlstate\\s+''55(P03|000)'')'
  and p.prosrc !~* E'\\mraise\\s*;'
  and not exists (select from pg_depend d where d.classid = 'pg_proc'::regclass and d.objid = p.oid and d.deptype = 'e')
order by name limit 10) x`

// aboutCatchers warns of functions that can hide a batch's lock timeout. The server does not
// tell a client about an error that a function caught, so the store cannot notice it later.
func aboutCatchers(ctx context.Context, s Session, r inbox.AdviceRequest) (list, error) {
	if r.BatchSize <= 1 {
		return nil, nil
	}
	var names string
	if err := s.Scan(ctx, lockTimeoutCatchers, nil, &names); err != nil {
		return nil, err
	}
	var l list
	l.add(names != "", inbox.SeverityWarning, "lock_timeout_caught", "functions", names,
		"These functions catch lock timeouts, which batches cause on purpose. If a handler or its triggers call one, the writes of its EXCEPTION block can be lost while the message is acked.",
		"Put WHEN lock_not_available THEN RAISE; first in each EXCEPTION clause, or leave Config.BatchSize at its default.")
	return l, nil
}
