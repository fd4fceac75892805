package sqlstore

// Visit searches scopes for keys. A scope is a tenant and a consumer in table inbox.
type Visit struct {
	Tenant, Consumer string // $1, $2: the first scope
	OnlyTenant       string // $3; empty for all
	OneConsumer      bool
	Smallest         string // $4: the smallest character
	MaxVisited       int    // $5
	From, To         string // $6, $7: the keys to find
	AlsoFrom, AlsoTo string // $8, $9: a second range
	MaxReturned      int    // $10
}

// Statement returns VisitScopes, or VisitTenants for OneConsumer. Its rows are the scopes with a key to find, and the last
// one if it reaches MaxVisited. Each has its number, its first such key, and whether it has a key in the second range.
func (v *Visit) Statement() Statement {
	name := VisitScopes
	if v.OneConsumer {
		name = VisitTenants
	}
	return statement(ScopeWalk(name, func(consumer, next string) string {
		return `x.tenant, x.consumer, w.n + 1 from w, lateral (select i.tenant, ` + consumer + ` ` + next + `) as x`
	}), v.Tenant, v.Consumer, v.OnlyTenant, v.Smallest, v.MaxVisited, v.From, v.To, v.AlsoFrom, v.AlsoTo, v.MaxReturned).named(name)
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
