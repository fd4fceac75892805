package sqlstore

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// expiring is the key of a row of table inbox, and its expiry.
type expiring struct {
	Key
	expiry time.Time
}

func expiringDest(r *expiring) []any {
	return []any{&r.Tenant, &r.Consumer, &r.MessageKey, (*column.Time)(&r.expiry)}
}

func latest(rows []expiring) time.Time {
	return slices.MaxFunc(rows, func(a, b expiring) int { return a.expiry.Compare(b.expiry) }).expiry
}

// route takes the clauses after SELECT that find purgeable rows i, and returns clauses that can lock those
// rows. Usually these are the same. Citus locks only within a shard. There route reads the rows, and
// returns them with clauses for each shard. Those skip a row that has changed meanwhile. They do not repeat IsAwaited, because
// Citus fails on a DELETE whose subquery reads ordinary tables.
func (p *purge) route(ctx context.Context, rows Statement) (parts []Statement, read []expiring, err error) {
	if !p.sql.IsCitus() {
		return []Statement{rows}, nil, nil
	}
	rows.SQL = `select i.tenant, i.consumer, i.message_key, i.expires_at ` + rows.SQL
	if read, err = Query(ctx, p.run, rows, expiringDest); err != nil {
		return nil, nil, err
	}
	tenant := func(r expiring) string { return r.Tenant }
	shards, err := byShard(ctx, p.sql, p.run, read, tenant)
	for _, shard := range shards {
		listed := List(shard, func(r expiring) []any { return r.Args(r.expiry.UnixMicro()) })
		parts = append(parts, statement(`from {list $2 tenant text, consumer text, message_key text, expiry bigint} as t
join @inbox as i on i.tenant = t.tenant and i.consumer = t.consumer and i.message_key = t.message_key
where i.tenant = any($1::text[]) and i.expires_at = {time t.expiry} and `+IsExpired+` order by i.expires_at`,
			append(RouteArgs(p.sql, shard, tenant), listed)...))
	}
	return parts, read, err
}

// change is route for a Change of table inbox, which skips locked rows.
func (p *purge) change(ctx context.Context, c Change, args ...any) (parts []Statement, read []expiring, err error) {
	c.Table = "inbox"
	c.As = "i"
	c.Hint = `{indexed-by inbox_expiry}`
	c.Lock = "try-lock"
	parts, read, err = p.route(ctx, statement(c.Rows(), args...))
	for i, rows := range parts {
		parts[i] = c.With(rows.Args...)
		parts[i].SQL = c.Write("", `{inbox-rows `+rows.SQL+` {try-lock i}}`)
	}
	return parts, read, err
}

// delete deletes the next rows of m, and m itself after the last one. It leaves locked rows to sweep.
func (p *purge) delete(ctx context.Context, m purgeMark) (deleted int, err error) {
	parts, read, err := p.change(ctx, Change{
		Where: `i.expires_at >= {time $1} and i.expires_at <= {time $2} and ` + purgeable + ` and ` + isCovered,
		Order: `order by i.expires_at limit $3`, Returning: `tenant, consumer, message_key, expires_at, status, source`,
	}, Micros(m.first), Micros(m.last), p.limit)
	if err != nil {
		return 0, err
	}
	cascade := p.cascadeOnServer
	if !p.sql.WritesInWith {
		cascade = p.cascadeOnClient
	}
	var next time.Time
	for _, rows := range parts {
		var n int
		n, next, err = cascade(ctx, rows)
		if err != nil {
			return 0, err
		}
		deleted += n
	}
	if isLastStep := max(deleted, len(read)) < p.limit; isLastStep {
		return deleted, p.run(ctx, statement(`delete from @inbox_marks where id = $1`, m.id))
	}
	if len(read) > 0 { // Each shard has reported only its own latest expiry.
		next = latest(read)
	}
	if allLocked := deleted == 0; allLocked { // The next step must start after them.
		next = next.Add(time.Microsecond)
	}
	return deleted, p.run(ctx, statement(`update @inbox_marks set expires_at = {time $2} where id = $1`, m.id, Micros(next)))
}

// deletedKey is a row that the purge has deleted.
type deletedKey struct {
	expiring
	status driver.Status
	source string
}

// UnmarshalJSON reads an element of the list that deleteDependents returns.
func (k *deletedKey) UnmarshalJSON(row []byte) error {
	var expiry int64
	err := json.Unmarshal(row, &[]any{&k.Tenant, &k.Consumer, &k.MessageKey, &expiry, &k.status, &k.source})
	k.expiry = time.UnixMicro(expiry)
	return err
}

// listedKeys is a table of the keys in the argument $1, which keyList encodes.
const listedKeys = `{list $1 tenant text, consumer text, message_key text}`

func keyList(keys []deletedKey) string {
	return List(keys, func(k deletedKey) []any { return k.Args() })
}

// deleteDependents continues a WITH clause whose table d has the deleted keys. It leaves the steps of unfinished runs. It lists
// those runs, and the finished ones that have made calls.
const deleteDependents = `
finished as (select * from d where status = 'done'),
steps as (delete from @inbox_steps as x {with-keys-of finished} {route tenant = any($1::text[])}
  returning x.tenant, x.consumer, x.message_key, x.kind, x.status),
replays as (delete from @inbox_replays as x {with-keys-of d} {route tenant = any($1::text[])})
select count(*), max(expires_at), coalesce(json_agg(json_build_array(tenant, consumer, message_key, {micros expires_at}, status, source))
  filter (where status <> 'done' or (tenant, consumer, message_key) in (select tenant, consumer, message_key from steps where ` + HasCalled + `)), '[]')::text
from d`

// cascadeOnServer runs the DELETE keys, and deletes the steps and duplicate counts of the keys that it
// returns. It reports their number and their latest expiry.
func (p *purge) cascadeOnServer(ctx context.Context, keys Statement) (deleted int, last time.Time, err error) {
	var list string
	var runs []deletedKey
	err = p.run(ctx, statement(`with d as (`+keys.SQL+`),`+deleteDependents, keys.Args...).Scan(&deleted, (*column.Time)(&last), &list))
	if err == nil {
		err = json.Unmarshal([]byte(list), &runs)
	}
	if err != nil || len(runs) == 0 {
		return deleted, last, err
	}
	called := map[Key]bool{}
	for _, k := range runs {
		called[k.Key] = k.status == driver.StatusDone
	}
	if unfinished := unfinishedOf(runs); len(unfinished) > 0 {
		steps := statement(`with d as `+listedKeys+` delete from @inbox_steps as x {with-keys-of d}
returning x.tenant, x.consumer, x.message_key, `+HasCalled, keyList(unfinished))
		if err := p.deleteSteps(ctx, steps, unfinished, called); err != nil {
			return 0, last, err
		}
	}
	return deleted, last, p.rememberCalls(ctx, runs, called)
}

// cascadeOnClient is cascadeOnServer without DELETE in a WITH clause, so the keys pass through the
// client. On PostgreSQL that would make the purge a third slower.
func (p *purge) cascadeOnClient(ctx context.Context, keys Statement) (deleted int, last time.Time, err error) {
	rows, err := Query(ctx, p.run, keys, func(k *deletedKey) []any { return append(expiringDest(&k.expiring), &k.status, &k.source) })
	if err != nil || len(rows) == 0 {
		return 0, last, err
	}
	for _, row := range rows {
		if row.expiry.After(last) {
			last = row.expiry
		}
	}
	const where = `(tenant, consumer, message_key) in (select d.tenant, d.consumer, d.message_key from ` + listedKeys + ` as d)`
	listed := keyList(rows)
	called := map[Key]bool{}
	steps := Change{Table: "inbox_steps", As: "x", Where: where, Returning: ofKey + `, (` + HasCalled + `)`, InChunks: true}.With(listed)
	if err := p.deleteSteps(ctx, steps, unfinishedOf(rows), called); err != nil {
		return 0, last, err
	}
	if err := p.rememberCalls(ctx, rows, called); err != nil {
		return 0, last, err
	}
	return len(rows), last, p.run(ctx, Change{Table: "inbox_replays", As: "x", Where: where}.With(listed))
}

func unfinishedOf(keys []deletedKey) []deletedKey {
	return slices.DeleteFunc(slices.Clone(keys), func(k deletedKey) bool { return k.status == driver.StatusDone })
}

// deleteSteps stores the notices of the unfinished runs, and then runs the DELETE steps. That returns each step's key and
// HasCalled, which deleteSteps notes in called.
func (p *purge) deleteSteps(ctx context.Context, steps Statement, unfinished []deletedKey, called map[Key]bool) (err error) {
	const ofRuns = `from ` + listedKeys + ` as t
{join-steps s.tenant = t.tenant and s.consumer = t.consumer and s.message_key = t.message_key} where true`
	var notices []Statement
	if len(unfinished) > 0 {
		if notices, err = p.sql.NoticesOf(ctx, p.run, statement(ofRuns, keyList(unfinished))); err != nil {
			return err
		}
	}
	return p.run(ctx, append(notices, steps.Each(func(rows Rows) error {
		var k Key
		var isCall bool
		err := rows.Scan(&k.Tenant, &k.Consumer, &k.MessageKey, &isCall)
		called[k] = called[k] || isCall
		return err
	}))...)
}

// rememberCalls remembers those of the deleted keys that have made calls. called has the evidence of their steps.
func (p *purge) rememberCalls(ctx context.Context, deleted []deletedKey, called map[Key]bool) error {
	var keys []expiring
	for _, k := range deleted {
		if called[k.Key] || unfinishedRequest(k.status, k.source) {
			keys = append(keys, k.expiring)
		}
	}
	if len(keys) == 0 {
		return nil
	}
	return p.run(ctx, p.sql.rememberCalls(keys)...)
}
