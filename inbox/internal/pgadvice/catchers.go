package pgadvice

import (
	"context"

	"github.com/ackafter/ackafter/inbox/driver"
)

// lockTimeoutCatchers names up to ten PL/pgSQL functions with an EXCEPTION clause that
// catches a lock timeout and does not start by raising it again. It searches their source
// text without comments, and leaves out the functions of extensions.
const lockTimeoutCatchers = `select coalesce(string_agg(x.name, ', ' order by x.name), '') from (
select distinct p.oid::regproc::text as name
from pg_proc p join pg_language l on l.oid = p.prolang,
  regexp_replace(regexp_replace(p.prosrc, E'--[^\\n]*', ' ', 'g'), E'/\\*.*?\\*/', ' ', 'g') as source,
  regexp_split_to_table(source, E'\\mexception\\s+(?=when\\M)', 'i') with ordinality as part(clause, n)
where l.lanname = 'plpgsql' and p.prosrc ~* 'exception' and part.n > 1
  and part.clause ~* E'\\m(when|or)\\s+(others\\M|lock_not_available\\M|object_not_in_prerequisite_state\\M|sqlstate\\s+''55(P03|000)'')'
  and part.clause !~* E'^when\\s+lock_not_available\\s+then\\s+raise\\s*;'
  and not exists (select from pg_depend d where d.classid = 'pg_proc'::regclass and d.objid = p.oid and d.deptype = 'e')
order by name limit 10) x`

// aboutCatchers warns of functions that can hide a batch's lock timeout. The server does not
// tell a client about an error that a function caught, so the store cannot notice it later.
func aboutCatchers(ctx context.Context, s Session, r driver.AdviceRequest) (Findings, error) {
	if r.BatchSize <= 1 {
		return nil, nil
	}
	var names string
	if err := s.Scan(ctx, lockTimeoutCatchers, nil, &names); err != nil {
		return nil, err
	}
	var l Findings
	l.Add(names != "", driver.SeverityWarning, "lock_timeout_caught", "functions", names,
		"These functions catch lock timeouts, which batches cause on purpose. If a handler or its triggers call one, the writes of its EXCEPTION block can be lost while the message is acked.",
		"Put WHEN lock_not_available THEN RAISE; first in each EXCEPTION clause, or leave Config.BatchSize at its default.")
	return l, nil
}
