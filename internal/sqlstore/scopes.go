package sqlstore

import (
	"context"
	"database/sql"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// The tables with a row per key have an index that begins with (tenant, consumer, message_key). None begins with the
// key, because each claim would pay for it. So work on a key first skips from scope to scope in that index.

const (
	// rowsPerScope is how many rows a scan reads in the time that visiting one scope takes.
	rowsPerScope = 200
	// Bounds of the number of scopes after which a scan replaces the visits.
	minScopes, maxScopes = 1000, 100_000

	// Smallest is the first character that a text can hold, so s + Smallest is the successor of s.
	Smallest = "\x01"
)

// Scope is a tenant and a consumer. An empty tenant means no tenant.
type Scope struct{ Tenant, Consumer string }

// KeyRange selects the keys from From and before To. An empty Tenant or Consumer matches all.
type KeyRange struct{ Tenant, Consumer, From, To string }

// VisitLimit returns the number of scopes after which it is cheaper to scan a table. It is zero on Citus, which
// cannot run the recursion across shards.
func (d *Dialect) VisitLimit(ctx context.Context, run Runner, table string) (int, error) {
	if err := d.Detect(ctx, run); err != nil || d.IsCitus() {
		return 0, err
	}
	var rows float64
	if err := run(ctx, statement(estimateRows, d.prefix+table).named(EstimateKeys).Scan(&rows)); err != nil || rows <= 0 {
		return maxScopes, err
	}
	return max(minScopes, min(int(rows/rowsPerScope), maxScopes)), nil
}

// FindScopes returns the scopes in which a table has a key of a range. It may stop when it has enough.
func (d *Dialect) FindScopes(ctx context.Context, run Runner, table string, r KeyRange, enough int) (found []Scope, err error) {
	limit, err := d.VisitLimit(ctx, run, table)
	if err != nil || !Storable(r.Tenant) || !Storable(r.Consumer) || !Storable(r.From) {
		return nil, err
	}
	visited := 0
	if limit > 0 {
		visit := Visit{
			Table: table, Tenant: r.Tenant, Consumer: r.Consumer, OnlyTenant: r.Tenant, OneConsumer: r.Consumer != "",
			From: r.From, To: r.To, MaxVisited: limit, MaxReturned: enough,
		}
		err = run(ctx, visit.Statement().Each(func(rows Rows) error {
			var c Scope
			var n int
			var first sql.NullString
			err := rows.Scan(&c.Tenant, &c.Consumer, &n, &first, new(bool))
			visited = max(visited, n)
			if first.Valid {
				found = append(found, c)
			}
			return err
		}))
	}
	if err != nil || visited < limit {
		return found, err
	}
	where := newCondition()
	where.equal("tenant", r.Tenant)
	where.equal("consumer", r.Consumer)
	where.keyRange(r.From, r.To)
	scan := `select distinct tenant, consumer from @` + table + ` where ` + where.sql
	if enough == 1 { // DISTINCT would read all rows first.
		scan = `select tenant, consumer from @` + table + ` where ` + where.sql + ` limit 1`
	}
	return Query(ctx, run, statement(scan, where.args...), func(c *Scope) []any { return []any{&c.Tenant, &c.Consumer} })
}

// AllScopes makes FindScopes return every matching scope.
const AllScopes = 1<<31 - 1

// narrow adds to a condition on a key the scopes in which the tables have it, so that it can use their index. With
// prefix, the keys with further parts count too.
func (d *Dialect) narrow(ctx context.Context, run Runner, c *condition, k driver.Key, prefix bool, tables ...string) error {
	if hasScope := k.Tenant != "" && k.Consumer != ""; hasScope || k.MessageKey == "" {
		return nil
	}
	if err := d.Detect(ctx, run); err != nil || d.IsCitus() {
		return err
	}
	end := Smallest
	if prefix {
		end = "}" // the successor of the separator "|"
	}
	var all []Scope
	for _, table := range tables {
		for _, form := range column.Forms(k.MessageKey) {
			found, err := d.FindScopes(ctx, run, table, KeyRange{k.Tenant, k.Consumer, form, form + end}, AllScopes)
			if err != nil {
				return err
			}
			all = append(all, found...)
		}
	}
	c.inScopes(all)
	return nil
}

// InScopes returns a condition that the rows of the scopes meet, and args followed by its own arguments.
func InScopes(scopes []Scope, args ...any) (string, []any) {
	c := &condition{sql: "true", args: args}
	c.inScopes(scopes)
	return c.sql, c.args
}

// inScopes matches each combination of the scopes' tenants and consumers.
func (c *condition) inScopes(scopes []Scope) {
	var tenants, consumers []string
	for _, s := range scopes {
		tenants = append(tenants, s.Tenant)
		consumers = append(consumers, s.Consumer)
	}
	c.oneOf("tenant", tenants)
	c.oneOf("consumer", consumers)
}

func (c *condition) oneOf(name string, values []string) {
	slices.Sort(values)
	values = slices.Compact(values)
	switch len(values) {
	case 0:
		c.and("false")
	case 1:
		c.and(name + " = " + c.arg(values[0]))
	default:
		c.and(name + " {in-texts " + c.arg(TextList(values)) + "}")
	}
}

// Visit searches the scopes of a table for keys.
type Visit struct {
	Table            string
	Tenant, Consumer string // $1, $2: the first scope
	OnlyTenant       string // $3; empty for all
	OneConsumer      bool
	MaxVisited       int    // $5
	From, To         string // $6, $7: the keys to find
	AlsoFrom, AlsoTo string // $8, $9: a second range
	MaxReturned      int    // $10
}

// Statement returns VisitScopes, whose $4 is Smallest. Its rows are the scopes with a key to find, and the last
// one if it reaches MaxVisited. Each has its number, its first such key, and whether it has a key in the second range.
func (v *Visit) Statement() Statement {
	args := []any{v.Tenant, v.Consumer, v.OnlyTenant, Smallest, v.MaxVisited, v.From, v.To, v.AlsoFrom, v.AlsoTo, v.MaxReturned}
	return Statement{Name: VisitScopes, Visit: v, SQL: v.Walk(nextScope), Args: args}
}

// The template of VisitScopes, whose upper-case words Walk replaces. The rows come in the order of the recursion;
// ORDER BY would keep PostgreSQL from stopping early.
const (
	visitScopes = `with recursive w (tenant, consumer, n) as (select {bytewise cast($1 as text)}, {bytewise cast($2 as text)}, 1
  union all NEXT_SCOPE where w.tenant is not null and ($3 = '' or w.tenant = $3) and w.n < $5),
visited as materialized (select w.tenant, w.consumer, w.n,
    (select i.message_key from @TABLE as i where i.tenant = w.tenant and i.consumer = w.consumer
      and i.message_key >= $6 and i.message_key < $7 order by i.message_key limit 1) as first_key
  from w where w.tenant is not null and ($3 = '' or w.tenant = $3))
select w.tenant, w.consumer, w.n, w.first_key,
  (select i.message_key from @TABLE as i where i.tenant = w.tenant and i.consumer = w.consumer
    and i.message_key >= $8 and i.message_key < $9 order by i.message_key limit 1) is not null
from visited as w where w.first_key is not null or w.n = $5 limit $10`

	nextScope = `select x.tenant, x.consumer, w.n + 1
  from w, lateral (select i.tenant, CONSUMER from @TABLE as i where IS_LATER order by i.tenant, i.consumer limit 1) as x`
)

// Walk returns the statement with a dialect's own form of nextScope.
func (v *Visit) Walk(next string) string {
	// PostgreSQL and SQLite seek with ">=" on a row. With ">", SQLite would step through the scope's keys.
	consumer := `i.consumer`
	isLater := `(i.tenant, i.consumer) >= (w.tenant, w.consumer || cast($4 as text))`
	if v.OneConsumer {
		consumer = `w.consumer`
		isLater = `i.tenant >= w.tenant || cast($4 as text)`
	}
	return strings.NewReplacer("TABLE", v.Table, "CONSUMER", consumer, "IS_LATER", isLater).Replace(strings.Replace(visitScopes, "NEXT_SCOPE", next, 1))
}
