package sqlstore

// Visit returns the statement VisitScopes, or VisitTenants for a search in one consumer. A scope is a tenant and a
// consumer in table inbox.
//
// The query starts at the scope ($1, $2), stays in tenant $3 unless that is empty, and visits up to $5 scopes. $4 is
// the smallest character. It returns up to $10 scopes: those with a key from $6 to $7, and the last if it reaches $5.
// Each has its number, its first such key, and whether it has a key from $8 to $9.
func Visit(oneConsumer bool, args ...any) Statement {
	name := VisitScopes
	if oneConsumer {
		name = VisitTenants
	}
	return statement(ScopeWalk(name, func(consumer, next string) string {
		return `x.tenant, x.consumer, w.n + 1 from w, lateral (select i.tenant, ` + consumer + ` ` + next + `) as x`
	}), args...).named(name)
}

// ScopeWalk returns the template of Visit. step selects the scope after w from the clauses next. The rows come in the
// order of the recursion; ORDER BY would keep PostgreSQL from stopping early.
func ScopeWalk(name Name, step func(consumer, next string) string) string {
	// PostgreSQL and SQLite seek with ">=" on a row. With ">", SQLite would step through the scope's keys.
	consumer, later := `i.consumer`, `(i.tenant, i.consumer) >= (w.tenant, w.consumer || cast($4 as text))`
	if name == VisitTenants {
		consumer, later = `w.consumer`, `i.tenant >= w.tenant || cast($4 as text)`
	}
	next := `from @inbox as i where ` + later + ` order by i.tenant, i.consumer limit 1`
	const inScope = `from @inbox as i where i.tenant = w.tenant and i.consumer = w.consumer`
	const selected = `w.tenant is not null and ($3 = '' or w.tenant = $3)`
	return `with recursive w (tenant, consumer, n) as (select {bytewise cast($1 as text)}, {bytewise cast($2 as text)}, 1
  union all select ` + step(consumer, next) + ` where ` + selected + ` and w.n < $5),
visited as materialized (select w.tenant, w.consumer, w.n,
    (select i.message_key ` + inScope + ` and i.message_key >= $6 and i.message_key < $7 order by i.message_key limit 1) as first_key
  from w where ` + selected + `)
select w.tenant, w.consumer, w.n, w.first_key,
  (select i.message_key ` + inScope + ` and i.message_key >= $8 and i.message_key < $9 order by i.message_key limit 1) is not null
from visited as w where w.first_key is not null or w.n = $5 limit $10`
}
