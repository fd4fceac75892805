package sqlstore

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// The purge deletes the expired rows of table inbox. Before it deletes a row, it raises the horizon, which records the
// highest position and event time among the deleted keys. By the horizon, a claim recognizes a message whose key is
// gone (see horizon.go). A row passes through three phases, each in a different transaction:
//
//  1. Mark: one grace period after the row expired, raise the horizon over it and add a mark.
//     A mark is a range of expiry times.
//  2. See: set the mark's seen_at. A COMMIT can be slow, so only a later step knows when the
//     horizon became visible.
//  3. Delete: one grace period after seen_at, delete the mark's rows.
//
// The first grace period keeps the mark from passing a row whose transaction commits late. The second one lets all
// transactions end that could still see the old horizon.
//
// Some expired rows have to stay, because a waiting message may need them (see catchup.go). Marking skips these rows,
// so they do not delay the others. The sweep, a periodic search of the range that is already marked, finds them once
// they can be deleted. Each call of Purge does one step, which reads only a limited number of rows, however many have
// to stay.
//
// One purge serves all consumers, so a removed consumer leaves no rows behind. The single row of
// inbox_purges holds its progress. A step locks that row, which also works behind a pooler.
//
// The index inbox_expiry is a B-tree. A BRIN index would be smaller, but cannot return rows in order.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {force-index}, {indexed-by} and
// {read-by-index} only guide the planner. {filter X} is the condition X, for which PostgreSQL then uses no index.

// Conditions on row i of table inbox.
const (
	// purgeable selects the rows that the purge marks, deletes and sweeps: those that have expired, and that no waiting
	// message may need.
	purgeable = IsExpired + ` and {filter not ` + IsAwaited + `}`

	// isCovered is true if the horizon has passed the row. A mark alone does not prove that,
	// because an operator may have changed the row's expiry.
	isCovered = `exists (select 1 from {unsharded @inbox_horizons} as h where h.consumer = i.consumer and h.source = i.source
  and (i.position is null or i.source = '' or h.position >= i.position) and (i.event_time is null or h.event_time >= i.event_time))`

	// isUnmarked is true if the row expires after the time $1, which may be NULL.
	isUnmarked = `i.expires_at > coalesce({time $1}, {-infinity})`
)

// purgeLease is how long the purge stays reserved for a worker whose step has left work. Other workers get Busy
// meanwhile.
const purgeLease = 10 * time.Second

// workerStep is a step, and the worker that has taken it.
type workerStep struct {
	driver.PurgeStep
	worker string
}

// Purge implements [driver.Purger]. Among the periodic calls of one tick, the first takes the step, and the others get
// Busy.
func (s *Store) Purge(ctx context.Context, r driver.PurgeRequest) (driver.PurgeStep, error) {
	step, err := s.shared.purge.Do(ctx, r, func(ctx context.Context, all []driver.PurgeRequest) (workerStep, error) {
		step, err := s.purgeOnce(ctx, all[0])
		return workerStep{step, all[0].Worker}, err
	})
	if err == nil && step.worker != r.Worker {
		return driver.PurgeStep{Busy: true}, nil
	}
	return step.PurgeStep, err
}

func (s *Store) purgeOnce(ctx context.Context, r driver.PurgeRequest) (driver.PurgeStep, error) {
	return call(ctx, s, "purge", func(ctx context.Context) (step driver.PurgeStep, err error) {
		switch {
		case r.Limit < 1:
			return step, fmt.Errorf("field Limit = %d: must be at least 1", r.Limit)
		case r.Grace < 0:
			return step, fmt.Errorf("field Grace = %v: must not be negative", r.Grace)
		}
		err = s.transact(ctx, func(run Runner) (err error) {
			p := purge{run: run, sql: s.db.Dialect(), worker: Text(r.Worker), grace: r.Grace.Microseconds(), limit: int(Int32(r.Limit))}
			p.minAge = r.MinAge.Microseconds()
			step, err = p.step(ctx)
			return err
		})
		return step, err
	})
}

// purge holds the state of one step, which is one transaction.
type purge struct {
	run      Runner
	sql      *Dialect
	worker   string
	grace    int64     // microseconds
	minAge   int64     // microseconds; if positive, only rows that expired at least this long ago are marked
	limit    int       // the number of rows for one step
	markedTo time.Time // rows that expire up to this time are marked; zero: none
	sweptTo  time.Time // where an unfinished sweep continues; zero: none
}

// step locks the row of inbox_purges, does one unit of work, and saves the progress. If work is left, it reserves the
// purge for this worker. Otherwise it ends the reservation, and deletes the expired rows of inbox_rereads.
func (p *purge) step(ctx context.Context) (step driver.PurgeStep, err error) {
	var locked bool
	err = p.run(ctx, statement(`{read-by-index}`),
		statement(`select coalesce(p.worker <> $1 and p.busy_until > {now}, false), p.marked_to, p.swept_to from @inbox_purges as p {try-lock p}`, p.worker).
			ScanIfAny(&locked, &step.Busy, (*column.Time)(&p.markedTo), (*column.Time)(&p.sweptTo)))
	if err != nil || step.Busy {
		return step, err
	}
	if !locked { // Another step holds the row, or an operator has deleted it.
		var created int
		err = p.run(ctx, statement(`insert into @inbox_purges (updated_at) values ({now}) on conflict (only_row) do nothing`).named(CreatePurgeRow).Count(&created))
		return driver.PurgeStep{Busy: created == 0, Left: created == 1}, err
	}
	// Correct the horizons that an old release has left with a time in the future.
	if err := repairHorizons(ctx, p.run, p.run); err != nil {
		return step, err
	}
	if step, err = p.work(ctx); err != nil {
		return step, err
	}
	const finish = `update @inbox_purges set worker = $1, marked_to = {time $2}, busy_until = {now} + {interval $3}, swept_to = {time $4}, updated_at = {now}`
	if step.Left {
		return step, p.run(ctx, statement(finish, p.worker, Micros(p.markedTo), purgeLease.Microseconds(), Micros(p.sweptTo)))
	}
	return step, p.run(ctx,
		statement(`delete from @inbox_rereads where expires_at <= {now}`),
		statement(finish, p.worker, Micros(p.markedTo), nil, nil))
}

// work does the first of these tasks that has something to do: delete marked rows, mark expired rows, sweep, or delete
// the expired rows of inbox_called_keys.
func (p *purge) work(ctx context.Context) (step driver.PurgeStep, err error) {
	// Find the oldest mark whose second grace period is over, which sets step.Left. Also do phase 2 for the new marks.
	var m purgeMark
	err = p.run(ctx,
		statement(`select id, expires_at, upto from @inbox_marks where seen_at <= {now} - {interval $1} order by id limit 1`, p.grace).
			ScanIfAny(&step.Left, &m.id, (*column.Time)(&m.first), (*column.Time)(&m.last)),
		statement(`update @inbox_marks set seen_at = {now} where seen_at is null`))
	if err != nil {
		return step, err
	}
	if step.Left {
		step.Deleted, err = p.delete(ctx, m)
		return step, err
	}
	markedBefore := p.markedTo
	if step.Marked, err = p.mark(ctx); err != nil || !p.markedTo.Equal(markedBefore) {
		step.Left = true
		return step, err
	}
	if step.Left, err = p.sweep(ctx); err != nil || step.Left {
		return step, err
	}
	if step.Left, err = p.deleteCalledKeys(ctx); err != nil || step.Left {
		return step, err
	}
	// There was nothing to do. Report the shorter of the two waits, ignoring a negative one.
	untilDelete, untilMark, err := p.untilNext(ctx)
	step.Wait = min(untilDelete, untilMark)
	if step.Wait < 0 {
		step.Wait = max(untilDelete, untilMark)
	}
	// With a minimum age, the rows that could be marked now are too young for this caller, and do not count as work.
	reachedMinAge := p.minAge > 0
	canMark := untilMark == 0 && !reachedMinAge
	step.Left = untilDelete == 0 || canMark
	return step, err
}

// untilNext returns the times until a step can delete and mark again. Each is negative if there is no such row.
func (p *purge) untilNext(ctx context.Context) (untilDelete, untilMark time.Duration, err error) {
	err = p.run(ctx, statement(`select {micros (select min(m.seen_at) from @inbox_marks as m) - {now}} + $2,
  {micros (select i.expires_at from @inbox as i where `+isUnmarked+` order by i.expires_at limit 1) - {now}} + $2`, Micros(p.markedTo), p.grace).
		Scan((*waitColumn)(&untilDelete), (*waitColumn)(&untilMark)))
	return untilDelete, untilMark, err
}

// purgeMark is a row of inbox_marks: a range of expiry times that includes both ends.
type purgeMark struct {
	id          int64
	first, last time.Time
}

func addMark(first, last time.Time) Statement {
	return statement(`insert into @inbox_marks (expires_at, upto) values ({time $1}, {time $2})`, Micros(first), Micros(last))
}

// mark reads the next p.limit expired rows, and all that expire at the same time as the last of them. It raises the
// horizons over the purgeable ones, adds a mark for them, and returns their number.
func (p *purge) mark(ctx context.Context) (marked int, err error) {
	var last time.Time
	err = p.run(ctx, statement(`select max(s.expires_at) from (select i.expires_at from @inbox as i
  where `+isUnmarked+` and i.expires_at <= {start} - {interval $2} and `+IsExpired+` order by i.expires_at limit $3) as s`,
		Micros(p.markedTo), max(p.grace, p.minAge), p.limit).Scan((*column.Time)(&last)))
	if err != nil || last.IsZero() {
		return 0, err
	}
	type group struct {
		driver.Horizon
		rows  int
		first time.Time
	}
	var groups []group
	const inRange = isUnmarked + ` and i.expires_at <= {time $2} and ` + purgeable
	// A row with an event time in the future is kept for one retention from that time. Recording the future time in the
	// horizon would make all new messages look purged. Recording an earlier time would let this message run again.
	postpone, _, err := p.change(ctx, Change{
		Where: inRange + ` and i.event_time > {start}`,
		Set:   `expires_at = {greatest event_time, {utc {utc event_time} + (expires_at - processed_at)}}`,
	}, Micros(p.markedTo), Micros(last))
	if err != nil {
		return 0, err
	}
	const summarize = `select i.source, max(i.position), max(case when i.event_time <= {start} then i.event_time end),
  i.consumer, count(*), min(i.expires_at) from @inbox as i {indexed-by inbox_expiry} where ` + inRange + ` group by i.consumer, i.source`
	err = p.run(ctx, append(postpone,
		collect(statement(summarize, Micros(p.markedTo), Micros(last)), &groups, func(g *group) []any {
			return HorizonDest(&g.Horizon, &g.Consumer, &g.rows, (*column.Time)(&g.first))
		}))...)
	p.markedTo = last
	if err != nil || len(groups) == 0 { // The rows have to stay, were postponed, or were claimed again.
		return 0, err
	}
	var horizons []driver.Horizon
	for _, g := range groups {
		marked += g.rows
		horizons = append(horizons, g.Horizon, driver.Horizon{Consumer: g.Consumer, EventTime: g.EventTime})
	}
	earliest := slices.MinFunc(groups, func(a, b group) int { return a.first.Compare(b.first) })
	return marked, p.run(ctx, raiseHorizons(horizons), addMark(earliest.first, last))
}

// sweepPage is how many rows one step of a sweep reads.
const sweepPage = 10_000

// sweep looks for a purgeable row in the range that is already marked, and restarts marking there. Such a row was
// skipped because it was still needed (see IsAwaited), locked or leased, or an operator has changed its expiry. A sweep
// begins at most once per grace period. left reports whether the next step has work.
func (p *purge) sweep(ctx context.Context) (left bool, err error) {
	// If no sweep is under way, begin one. The UPDATE changes its row only if a sweep is due.
	if p.sweptTo.IsZero() {
		var due int
		err = p.run(ctx, statement(`update @inbox_purges set swept_at = {now} where swept_at is null or swept_at <= {now} - {interval $1}`, p.grace).Count(&due))
		if err != nil || due == 0 {
			return false, err
		}
	}
	from := p.sweptTo
	p.sweptTo = time.Time{}
	var last time.Time
	// Find the end of the next page. The sweep ends before the earliest mark that still exists, or else at p.markedTo.
	var rows int
	err = p.run(ctx, statement(`select max(s.expires_at), count(*) from (select i.expires_at from @inbox as i {force-index inbox_expiry}
  where `+isUnmarked+` and i.expires_at <= coalesce((select min(m.expires_at) from @inbox_marks as m) - {interval 1}, {time $2})
  order by i.expires_at limit $3) as s`, Micros(from), Micros(p.markedTo), sweepPage).Scan((*column.Time)(&last), &rows))
	if err != nil || rows == 0 {
		return false, err
	}
	found, err := p.restartWithin(ctx, from, last)
	if !found && rows == sweepPage {
		p.sweptTo = last
	}
	return found || rows == sweepPage, err
}

// restartWithin restarts marking at the first purgeable row that expires after from and up to last. It does that by
// setting p.markedTo back to just before that row. It skips locked rows. found reports whether there was such a row.
func (p *purge) restartWithin(ctx context.Context, from, last time.Time) (found bool, err error) {
	passed, _, err := p.route(ctx, statement(`from @inbox as i {force-index inbox_expiry}
where `+isUnmarked+` and i.expires_at <= {time $2} and `+purgeable+` order by i.expires_at limit $3`, Micros(from), Micros(last), p.sweepLimit()))
	for _, rows := range passed {
		var expiry time.Time
		if err := p.run(ctx, statement(`select i.expires_at `+rows.SQL+` {try-lock i}`, rows.Args...).Scan((*column.Time)(&expiry))); err != nil {
			return false, err
		}
		if !expiry.IsZero() && (!found || !expiry.After(p.markedTo)) {
			found = true
			p.markedTo = expiry.Add(-time.Microsecond)
		}
	}
	return found, err
}

// sweepLimit returns how many rows restartWithin selects. It needs only one row that is not locked. But on Citus the
// rows are selected first and locked afterwards, so it selects many in case some are locked.
func (p *purge) sweepLimit() int {
	const mayBeLocked = 1000
	if p.sql.IsCitus() {
		return mayBeLocked
	}
	return 1
}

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

// route makes a query for purgeable rows able to lock them on Citus. rows holds the query's clauses from FROM on, for
// rows i of table inbox. Without Citus, route returns rows unchanged as the only part.
//
// Citus locks only within one shard. So there route reads the rows, returns them in read, and returns one part for each
// shard, with clauses that list that shard's rows. These clauses skip a row that has changed meanwhile. They do not
// repeat IsAwaited, because Citus fails on a DELETE whose subquery reads ordinary tables.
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
			append(p.sql.RouteArgs(shard, tenant), listed)...))
	}
	return parts, read, err
}

// change returns the statements that apply c to table inbox, skipping locked rows. There is one statement, or on Citus
// one for each shard. read has the rows that were read on Citus, see route.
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

// delete deletes the next rows of m, and m itself after the last one. It skips locked rows, which a later sweep finds.
// If rows of m may be left, it moves the start of m up to the last deleted row.
func (p *purge) delete(ctx context.Context, m purgeMark) (deleted int, err error) {
	parts, read, err := p.change(ctx, Change{
		Where: `i.expires_at >= {time $1} and i.expires_at <= {time $2} and ` + purgeable + ` and ` + isCovered,
		Order: `order by i.expires_at limit $3`, Returning: `tenant, consumer, message_key, expires_at, status, source`,
	}, Micros(m.first), Micros(m.last), p.limit)
	if err != nil {
		return 0, err
	}
	cascade := p.cascadeOnServer
	if !p.sql.WritesInWith { // Only PostgreSQL allows a DELETE in a WITH clause.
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
	if allLocked := deleted == 0; allLocked { // The next step must start after the locked rows.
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

// deleteDependents continues a WITH clause whose table d has the deleted keys. It deletes their duplicate counts, and
// the steps of the finished runs. The steps of unfinished runs stay, because notices have to be made from them. It
// returns the number of keys, their latest expiry, and a JSON list of the keys that are unfinished or have made
// external calls.
const deleteDependents = `
finished as (select * from d where status = 'done'),
steps as (delete from @inbox_steps as x {with-keys-of finished} {route tenant = any($1::text[])}
  returning x.tenant, x.consumer, x.message_key, x.kind, x.status),
replays as (delete from @inbox_replays as x {with-keys-of d} {route tenant = any($1::text[])})
select count(*), max(expires_at), coalesce(json_agg(json_build_array(tenant, consumer, message_key, {micros expires_at}, status, source))
  filter (where status <> 'done' or (tenant, consumer, message_key) in (select tenant, consumer, message_key from steps where ` + HasCalled + `)), '[]')::text
from d`

// cascadeOnServer runs keys, a DELETE that returns the deleted keys, and also deletes their pipeline steps and
// duplicate counts. It returns the number of keys and their latest expiry.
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
		// The list has a finished key only if it has made calls. For the unfinished keys, deleteSteps finds that out.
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

// cascadeOnClient does the work of cascadeOnServer on a database that allows no DELETE in a WITH clause. It reads the
// deleted keys and sends them back in further statements. On PostgreSQL that would make the purge a third slower.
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

// deleteSteps stores the notices of the unfinished runs' external calls, and then runs steps. That statement is a
// DELETE that returns each step's key and HasCalled. deleteSteps records in called which keys have made calls.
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

// rememberCalls stores a hash of each deleted key that has made external calls, see calledkeys.go. called says whose
// steps show such a call.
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
