package sqlstore

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file implements driver.Eraser, which erases the personal data of a key or a tenant: results, pipeline steps,
// parked messages, outbox messages, and their copies in the audit log. It erases each kind of row in a transaction of
// its own.
//
// A request has two modes. By default it erases only the data, and the keys stay, so that duplicates are still
// recognized. With EraseRequest.Keys it also deletes the keys and the other rows about them. Both modes skip the keys
// and parked messages that a process has leased, and count them as Busy.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {force-index} only guides the planner.

// The conditions that select what Erase changes, on rows i of inbox and s of inbox_steps. CountErasable uses the same
// conditions.
const (
	// inProgress is true if the key has a live lease.
	inProgress = `(i.status = 'processing' and i.lease_until is not null and i.lease_until > {now})`

	// stepsAtRest is true if the step's key is not in progress.
	stepsAtRest = `not exists (select 1 from @inbox as i
  where i.tenant = s.tenant and i.consumer = s.consumer and i.message_key = s.message_key and ` + inProgress + `)`

	// These are true if a key, a pipeline step or a record of an operator's action holds something to erase.
	// actionHasKey replaces actionHasData when keys are deleted too.
	keyHasData    = `(i.result is not null or i.result_meta is not null or i.job_args is not null)`
	stepHasData   = `(s.request is not null or s.result is not null or s.error <> '')`
	actionHasData = `(error <> '' or original is not null)`
	actionHasKey  = `(message_key <> '' or error <> '')`

	// These assignments erase that data.
	dropData       = `result = null, result_meta = null, ` + dropJob
	dropStepData   = `request = null, result = null, error = ''`
	dropActionData = `error = '', original = null`

	// IsOpenCall is true if a step is a call whose outcome is unknown.
	IsOpenCall = `status = 'started' and kind = 'call'`
)

// erasure is an EraseRequest, or a part of one, together with the SQL conditions that select its rows.
type erasure struct {
	driver.EraseRequest
	// where matches the request's tenant, consumer and key. Its columns have no table alias, so it applies to the
	// innermost table of each statement.
	where condition
	// These conditions select the rows that have something to erase in inbox, inbox_steps, inbox_parked and
	// inbox_actions. Each includes where.
	keys, steps, parked, actions string
}

// keyedTables are the tables with an index on tenant, consumer and message key, which Dialect.narrow needs.
// inbox_parked must come before inbox. A successful retry moves a message from inbox_parked to inbox, so a search in
// the other order could miss it in both.
var keyedTables = []string{"inbox_parked", "inbox", "inbox_steps", "inbox_replays", "inbox_starts"}

// planErasure turns r into SQL conditions. whole covers the entire request. parts cover the same rows for use on
// keyedTables, each with one range of keys. They are separate because a planner may read all keys of a tenant and
// consumer for a condition with OR.
func (d *Dialect) planErasure(ctx context.Context, run Runner, r *driver.EraseRequest) (whole *erasure, parts []*erasure, err error) {
	scoped := newCondition()
	scoped.equal("tenant", r.Tenant)
	scoped.equal("consumer", r.Consumer)
	all := scoped.clone()
	all.messageKeys("message_key", r.MessageKey, r.Prefix)
	whole = newErasure(r, all)

	k := driver.Key{Tenant: r.Tenant, Consumer: r.Consumer, MessageKey: r.MessageKey}
	if r.Prefix {
		k.MessageKey = strings.TrimSuffix(k.MessageKey, "|")
	}
	// Without a key that can be looked up, there is no range to narrow the search to.
	if k.MessageKey == "" || !Storable(k.MessageKey) {
		return whole, []*erasure{newErasure(r, all)}, nil
	}
	// If the request lacks a tenant or a consumer, find those that have the key, so that the index can be used.
	if err := d.narrow(ctx, run, scoped, k, r.Prefix, keyedTables...); err != nil {
		return nil, nil, err
	}
	exact := scoped.clone()
	exact.messageKey("message_key", k.MessageKey)
	parts = []*erasure{newErasure(r, exact)}
	if r.Prefix {
		// "}" follows the separator "|" in ASCII, so this range has all keys with further parts.
		scoped.keyRange(k.MessageKey+"|", k.MessageKey+"}")
		parts = append(parts, newErasure(r, scoped))
	}
	return whole, parts, nil
}

// newErasure returns the erasure of the rows that match where and are not leased. Unless r.Keys is set, it selects only
// the rows that still hold data.
func newErasure(r *driver.EraseRequest, where *condition) *erasure {
	e := &erasure{EraseRequest: *r, where: *where, keys: `not ` + inProgress, steps: stepsAtRest, parked: NotRunning, actions: actionHasKey}
	if !r.Keys {
		e.keys += ` and ` + keyHasData
		e.steps += ` and ` + stepHasData
		e.parked += ` and p.state <> 'discarded'`
		e.actions = actionHasData
	}
	for _, rows := range []*string{&e.keys, &e.steps, &e.parked, &e.actions} {
		*rows += ` and ` + where.sql
	}
	return e
}

// count returns the query that sets n to the number of rows in table that meet the condition rows.
func (e *erasure) count(table, rows string, n *int) Statement {
	return statement(`select count(*) from `+table+` where `+rows, e.where.args...).Scan(n)
}

// older returns the condition rows, which is e.keys or e.parked, limited to the rows whose timeColumn is before
// e.Before.
func (e *erasure) older(rows, timeColumn string) *condition {
	where := e.where.clone()
	where.sql = rows
	where.between(timeColumn, time.Time{}, e.Before)
	return where
}

// countOpenCalls counts the selected keys' external calls whose outcome is unknown.
func (e *erasure) countOpenCalls(n *int) Statement {
	return e.count(`@inbox_steps as s`, IsOpenCall+` and `+stepsAtRest+` and `+e.where.sql, n)
}

// countBusy counts the parked messages and keys that Erase has to skip because a process has leased them. A held row
// (HasHold) also has a lease_until, but no process is running it.
func (e *erasure) countBusy(n *int) Statement {
	return statement(`select (select count(*) from @inbox_parked where `+e.where.sql+` and lease_until > {now} and not `+HasHold+`)
  + (select count(*) from @inbox as i where `+e.where.sql+` and `+inProgress+`)`, e.where.args...).Scan(n)
}

// countOutbox counts unpublished messages.
func countOutbox(ctx context.Context, run Runner, f *driver.OutboxFilter) (n int, err error) {
	where := outboxCondition(f)
	err = run(ctx, statement(`select count(*) from @`+outboxTable(f)+` as o where `+where.sql, where.args...).Scan(&n))
	return n, err
}

// outboxFilters returns the filters for scheduled messages and for the outbox, in that order. A relay moves rows from
// the first table to the second, so this order finds a row that is moved meanwhile.
func (e *erasure) outboxFilters() []*driver.OutboxFilter {
	due := e.OutboxFilter()
	scheduled := due
	scheduled.Scheduled = true
	return []*driver.OutboxFilter{&scheduled, &due}
}

func (e *erasure) countActions(n *int) Statement { return e.count(`@inbox_actions`, e.actions, n) }

// countPlanned counts the keys that a repair (an operator's rerun of handled keys) has yet to run. Their rows include
// the messages, so the result reports them as parked messages.
func (e *erasure) countPlanned(n *int) Statement {
	return e.count(`@inbox_repair_keys`, e.where.sql, n)
}

// countKeyed counts what e would erase in keyedTables.
func (e *erasure) countKeyed(ctx context.Context, run Runner) (found driver.Erased, err error) {
	var keys, replays, starts int
	counts := []Statement{
		e.count(`@inbox as i`, e.keys, &keys), e.count(`@inbox_steps as s`, e.steps, &found.Steps),
		e.count(`@inbox_parked as p`, e.parked, &found.Parked), e.countBusy(&found.Busy), e.countOpenCalls(&found.OpenCalls),
	}
	if e.Keys {
		counts = append(counts, e.count(`@inbox_replays`, e.where.sql, &replays), e.count(`@inbox_starts`, e.where.sql, &starts))
	}
	if err := run(ctx, counts...); err != nil {
		return found, err
	}
	found.Results = keys
	if e.Keys {
		found.Results = 0
		// If no key is left, Keys reports the largest number of rows in another table.
		found.Keys = cmp.Or(keys, max(found.Steps, replays, starts))
	}
	return found, nil
}

// addErased adds the counts of part to sum.
func addErased(sum *driver.Erased, part driver.Erased) {
	sum.Results += part.Results
	sum.Keys += part.Keys
	sum.Parked += part.Parked
	sum.Outbox += part.Outbox
	sum.Steps += part.Steps
	sum.Actions += part.Actions
	sum.Busy += part.Busy
	sum.OpenCalls += part.OpenCalls
	sum.Left = sum.Left || part.Left
}

// CountErasable returns what Erase would report over all its calls, ignoring r.Before. It changes nothing.
func (d *Dialect) CountErasable(ctx context.Context, run Runner, r *driver.EraseRequest) (found driver.Erased, err error) {
	e, parts, err := d.planErasure(ctx, run, r)
	if err != nil {
		return found, err
	}
	if err := run(ctx, e.countPlanned(&found.Parked)); err != nil {
		return found, err
	}
	for _, part := range parts {
		counted, err := part.countKeyed(ctx, run)
		if err != nil {
			return found, err
		}
		addErased(&found, counted)
	}
	for _, f := range e.outboxFilters() {
		n, err := countOutbox(ctx, run, f)
		found.Outbox += n
		if err != nil {
			return found, err
		}
	}
	if err := run(ctx, e.countActions(&found.Actions)); err != nil {
		return found, err
	}
	jobs, err := d.countCausedJobs(ctx, run, e)
	addErased(&found, jobs)
	return found, err
}

// SelectsKeys reports whether r covers a key that was handled after the given time. A zero time is no limit. The key
// need not hold anything to erase.
func (d *Dialect) SelectsKeys(ctx context.Context, run Runner, r *driver.EraseRequest, after time.Time) (bool, error) {
	_, parts, err := d.planErasure(ctx, run, r)
	if err != nil {
		return false, err
	}
	for _, part := range parts {
		if !after.IsZero() {
			part.where.between("i.processed_at", after.Add(time.Microsecond), time.Time{})
		}
		if found, err := Exists(ctx, run, `from @inbox as i where `+part.where.sql, part.where.args...); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// Erase implements [driver.Eraser].
func (s *Store) Erase(ctx context.Context, r driver.EraseRequest) (driver.Erased, error) {
	return Erase(ctx, s.db, &r, func(context.Context, Runner, driver.Erased) error { return nil })
}

// RecordErasure is called at the end of each transaction that has erased something. sofar has the counts of that transaction
// and of the earlier ones of the call. An error rolls the transaction back.
type RecordErasure func(ctx context.Context, run Runner, sofar driver.Erased) error

// Erase does what driver.Eraser.Erase does, and calls record in each transaction that erases something, so that the
// caller can write its audit record there.
func Erase(ctx context.Context, db DB, r *driver.EraseRequest, record RecordErasure) (done driver.Erased, err error) {
	s := &eraser{db: db, record: record}
	err = db.Call(ctx, "erase", func(ctx context.Context) error {
		if err := r.Validate(); err != nil {
			return err
		}
		whole, parts, err := db.Dialect().planErasure(ctx, db.Read, r)
		if err != nil {
			return err
		}
		done = driver.Erased{}
		if err := s.erasePlanned(ctx, whole, &done); err != nil {
			return err
		}
		for _, part := range parts {
			// The parts share the limit.
			part.Limit -= max(done.Results, done.Keys, done.Parked)
			if part.Limit < 1 {
				done.Left = true
				break
			}
			erased, err := s.eraseKeyed(ctx, part)
			addErased(&done, erased)
			if err != nil {
				return err
			}
		}
		if err := s.eraseOutbox(ctx, whole, &done); err != nil {
			return err
		}
		if err := s.eraseCausedJobs(ctx, whole, &done); err != nil {
			return err
		}
		return s.eraseActions(ctx, whole, &done)
	})
	return done, err
}

// eraser is one call of Erase.
type eraser struct {
	db        DB
	record    RecordErasure
	committed driver.Erased // the counts of the transactions so far, for record
}

// commit runs change and s.record in one transaction, and then adds the counts to done. change sets n to the counts for
// the result, and others to the number of changed rows that the result does not count. If change has changed nothing,
// s.record is not called.
func (s *eraser) commit(ctx context.Context, done *driver.Erased, change func(run Runner, n *driver.Erased, others *int) error) error {
	var n driver.Erased
	err := Retry(ctx, func() error {
		return s.db.Transact(ctx, func(run Runner) error {
			n = driver.Erased{}
			others := 0
			if err := change(run, &n, &others); err != nil || n == (driver.Erased{}) && others == 0 {
				return err
			}
			sofar := s.committed
			addErased(&sofar, n)
			return s.record(ctx, run, sofar)
		})
	})
	if err == nil {
		addErased(&s.committed, n)
		addErased(done, n)
	}
	return err
}

// commitUncounted runs and records one statement in a transaction, without adding its rows to the result.
func (s *eraser) commitUncounted(ctx context.Context, st Statement) error {
	return s.commit(ctx, new(driver.Erased), func(run Runner, _ *driver.Erased, others *int) error { return run(ctx, st.Count(others)) })
}

// erasePlanned deletes the keys that a repair has yet to run. Erase calls it first, so that no repair runs an erased
// message afterwards.
func (s *eraser) erasePlanned(ctx context.Context, e *erasure, done *driver.Erased) error {
	var planned int
	if err := s.db.Read(ctx, e.countPlanned(&planned)); err != nil || planned == 0 {
		return err
	}
	return s.commit(ctx, done, func(run Runner, n *driver.Erased, _ *int) error {
		return run(ctx, Change{Table: "inbox_repair_keys", As: "r", Where: e.where.sql}.With(e.where.args...).Count(&n.Parked))
	})
}

// eraseKeyed erases one range of keys in keyedTables: first the parked messages, then the alias rows, and then the keys
// or their results. done.Left reports that another call can erase more.
func (s *eraser) eraseKeyed(ctx context.Context, e *erasure) (done driver.Erased, err error) {
	if err := s.db.Read(ctx, e.countOpenCalls(&done.OpenCalls)); err != nil {
		return done, err
	}
	s.committed.OpenCalls += done.OpenCalls
	// Parked messages come first, so that none of them runs and stores a result afterwards.
	if err := s.eraseParked(ctx, e, &done); err != nil {
		return done, err
	}
	// Leases are counted before and after the keys are erased, because one can end or begin meanwhile.
	if err := s.db.Read(ctx, e.countBusy(&done.Busy)); err != nil || done.Left {
		return done, err
	}
	unparked, skipped, err := e.withoutParked(ctx, s.db.Read)
	if err != nil {
		return done, err
	}
	keys := s.eraseResults
	if e.Keys {
		keys = s.deleteKeys
	}
	for _, erase := range []func(context.Context, *erasure, *driver.Erased) error{s.eraseMarkers, keys} {
		if err := erase(ctx, unparked, &done); err != nil {
			return done, err
		}
	}
	if done.Left || done.Results == e.Limit {
		done.Left = true
		return done, nil
	}
	var busy int
	err = s.db.Read(ctx, e.countBusy(&busy))
	done.Busy = max(done.Busy, busy)
	// A parked message has kept its key from being erased. If no process has leased anything, the next call can erase
	// both.
	done.Left = skipped && done.Busy == 0
	return done, err
}

// withoutParked returns a copy of e that leaves out the keys whose parked messages can still run. If their steps were
// deleted, a pipeline would repeat those steps. skipped reports whether the request selects one of these messages. The
// condition lists the keys, because Citus cannot join inbox_parked in a write.
func (e *erasure) withoutParked(ctx context.Context, run Runner) (rest *erasure, skipped bool, err error) {
	var keys []string
	parked := statement(`select message_key, parked_at from @inbox_parked where state <> 'discarded' and `+e.where.sql, e.where.args...)
	err = run(ctx, parked.Each(func(rows Rows) error {
		var key string
		var at time.Time
		err := rows.Scan(&key, (*column.Time)(&at))
		keys = append(keys, key)
		skipped = skipped || e.Before.IsZero() || at.Before(e.Before)
		return err
	}))
	where := e.where.clone()
	if len(keys) > 0 {
		where.and(`not (message_key {in-texts ` + where.arg(TextList(keys)) + `})`)
	}
	return newErasure(&e.EraseRequest, where), skipped, err
}

// eraseParked discards parked messages. With e.Keys it also deletes their rows.
func (s *eraser) eraseParked(ctx context.Context, e *erasure, done *driver.Erased) error {
	where := e.older(e.parked, "p.parked_at")
	sql := `select p.id from @inbox_parked as p where ` + where.sql + ` order by p.id limit ` + where.arg(e.Limit)
	ids, err := Query(ctx, s.db.Read, statement(sql, where.args...), func(id *int64) []any { return []any{id} })
	if err != nil || len(ids) == 0 {
		return err
	}
	done.Left = len(ids) == e.Limit // Fewer may be discarded, because a consumer can lease some of them first.
	return s.commit(ctx, done, func(run Runner, n *driver.Erased, _ *int) error {
		writes := DiscardRows(ids, e.Note, &n.Parked)
		if e.Keys {
			writes = append(writes, deleteDiscarded(ids).Count(&n.Parked))
		}
		return run(ctx, writes...)
	})
}

func deleteDiscarded(ids []int64) Statement {
	return statement(`delete from @inbox_parked as p {force-index primary} where id {in-ids $1} and state = 'discarded'`, IDList(ids))
}

// eraseOutbox deletes unpublished messages.
func (s *eraser) eraseOutbox(ctx context.Context, e *erasure, done *driver.Erased) error {
	for _, f := range e.outboxFilters() {
		before := done.Outbox
		found, err := countOutbox(ctx, s.db.Read, f)
		if found > 0 {
			where := outboxCondition(f)
			where.between("o.created_at", time.Time{}, e.Before)
			discard := changeOutbox(f, "", where, e.Limit)
			err = s.commit(ctx, done, func(run Runner, n *driver.Erased, _ *int) error {
				return run(ctx, discard.With(where.args...).Count(&n.Outbox))
			})
		}
		if err != nil {
			return err
		}
		done.Left = done.Left || done.Outbox-before == e.Limit
	}
	return nil
}

// eraseActions erases the message data in the records of operators' actions. It also clears the list of running keys in
// every row of inbox_instances. A live instance writes its list again with its next heartbeat.
func (s *eraser) eraseActions(ctx context.Context, e *erasure, done *driver.Erased) error {
	var found int
	err := s.db.Read(ctx, e.countActions(&found))
	change := `update @inbox_actions set ` + dropActionData + ` where `
	if e.Keys {
		change = `delete from @inbox_actions where `
	}
	if found > 0 {
		err = s.commit(ctx, done, func(run Runner, n *driver.Erased, _ *int) error {
			return run(ctx, statement(change+e.actions, e.where.args...).Count(&n.Actions))
		})
	}
	if err != nil {
		return err
	}
	// This write gets no audit record, because the next heartbeat would replace the lists anyway.
	return Retry(ctx, func() error {
		return s.db.Write(ctx, statement(`update @inbox_instances set running = '[]' where running <> '[]'`))
	})
}

// eraseMarkers erases the alias rows of the keys that are erased next. While a consumer changes its key function, a
// message gets a second row under its previous key, the alias row, which holds a copy of the result. The result of
// Erase does not count these rows.
func (s *eraser) eraseMarkers(ctx context.Context, e *erasure, _ *driver.Erased) error {
	if e.MessageKey == "" {
		return nil // The request covers a whole tenant, which includes the alias rows.
	}
	where := e.older(e.keys, "i.processed_at")
	// A row that was written with an alias row has a label in its column worker, which names the alias row's key.
	labelled := `select i.tenant, i.consumer, i.message_key, i.worker from @inbox as i where ` + where.sql +
		` and {strpos i.worker, ` + where.arg(column.KeyChangeStart) + `} > 0 order by i.tenant, i.consumer, i.message_key limit ` + where.arg(e.Limit)
	rows, err := Query(ctx, s.db.Read, statement(labelled, where.args...), func(r *driver.Record) []any {
		return []any{&r.Tenant, &r.Consumer, &r.MessageKey, &r.Worker}
	})
	if err != nil {
		return err
	}
	change := Change{Table: "inbox", As: "i", Where: IsKey + ` and {strpos i.worker, $4} > 0`}
	if !e.Keys {
		change.Set = `result = null, result_meta = null`
	}
	for _, row := range rows {
		key, label, ok := column.AliasOf(row.MessageKey, row.Worker)
		if !ok || e.selects(key) {
			continue
		}
		if err := s.commitUncounted(ctx, change.With(row.Tenant, row.Consumer, key, label)); err != nil {
			return err
		}
	}
	return nil
}

// selects reports whether the request's prefix covers a key, whose row is then erased and counted like any other.
func (e *erasure) selects(key string) bool {
	return e.Prefix && hasParts(key, e.MessageKey)
}

// hasParts reports whether a key begins with the whole parts of prefix, as "A1|paid" does with "A1".
func hasParts(key, prefix string) bool {
	return strings.HasPrefix(key+"|", strings.TrimSuffix(prefix, "|")+"|")
}

// changeKeys returns the statement that applies the assignments in set to up to e.Limit rows of inbox. If set is empty,
// it deletes the rows.
func (e *erasure) changeKeys(set string) Statement {
	where := e.older(e.keys, "i.processed_at")
	order := `order by i.tenant, i.consumer, i.message_key limit ` + where.arg(e.Limit)
	return Change{Table: "inbox", As: "i", Where: where.sql, Order: order, Lock: "lock-across", Route: where.sql, Set: set}.With(where.args...)
}

// eraseResults erases the results of keys, the data of their steps, and the lanes of discarded rows.
func (s *eraser) eraseResults(ctx context.Context, e *erasure, done *driver.Erased) error {
	err := s.commit(ctx, done, func(run Runner, n *driver.Erased, _ *int) error {
		return run(ctx, e.changeKeys(dropData).Count(&n.Results),
			statement(`update @inbox_steps as s set `+dropStepData+` where `+e.steps, e.where.args...).Count(&n.Steps))
	})
	if err != nil {
		return err
	}
	return s.commitUncounted(ctx, statement(`update @inbox_parked set lane = {empty} where state = 'discarded' and lane <> {empty} and `+e.where.sql, e.where.args...))
}

// hiddenHorizons returns the query that appends to lost the horizons that have to be raised when the next keys are
// deleted. A horizon records up to where keys are gone, so that their messages do not run again unnoticed. A key's row
// may be the only trace of an expired row that it has replaced; see standin.go.
func (e *erasure) hiddenHorizons(lost *[]driver.Horizon) Statement {
	where := e.older(e.keys, "i.processed_at")
	rows := `from @inbox as i where ` + where.sql + ` order by i.tenant, i.consumer, i.message_key limit ` + where.arg(e.Limit)
	return HiddenHorizons(lost, rows, where.args...)
}

// deleteRuns deletes keys and their pipeline steps. In the same transaction it stores what has to outlast them: notices
// of the external calls of unfinished runs (notices.go), hashes of the keys that have made calls (calledkeys.go), and
// the horizons of the rows that the keys had replaced (standin.go).
func (s *eraser) deleteRuns(ctx context.Context, run Runner, e *erasure, n *driver.Erased) error {
	const isUnfinished = `exists (select 1 from @inbox as i
  where i.tenant = s.tenant and i.consumer = s.consumer and i.message_key = s.message_key and i.status = 'processing')`
	var lost []driver.Horizon
	if err := run(ctx, e.hiddenHorizons(&lost)); err != nil {
		return err
	}
	selected := `from @inbox_steps as s where ` + e.steps
	writes, err := s.db.Dialect().NoticesOf(ctx, run, statement(selected+` and `+isUnfinished, e.where.args...))
	if err != nil {
		return err
	}
	// Find the keys that have made external calls: those with such a step, and those of unfinished HTTP requests.
	requests := e.older(e.keys+` and `+isUnfinishedRequest, "i.processed_at")
	query := statement(`select `+ofKey+` `+selected+` and `+HasCalled+` union select `+ofKey+` from @inbox as i where `+requests.sql, requests.args...)
	called, err := Query(ctx, run, query, func(k *expiring) []any { return []any{&k.Tenant, &k.Consumer, &k.MessageKey} })
	if err != nil {
		return err
	}
	writes = append(writes, s.db.Dialect().rememberCalls(called)...)
	writes = append(writes, e.changeKeys("").Count(&n.Keys), statement(`delete `+selected, e.where.args...).Count(&n.Steps))
	return run(ctx, append(writes, KeepHorizons(lost)...)...) // Horizons come last, because consumers also lock them after keys.
}

// deleteKeys deletes keys with their steps, duplicate counts and crash marks.
func (s *eraser) deleteKeys(ctx context.Context, e *erasure, done *driver.Erased) error {
	hadKeys := false
	err := s.commit(ctx, done, func(run Runner, n *driver.Erased, _ *int) error {
		err := s.deleteRuns(ctx, run, e, n)
		hadKeys = n.Keys > 0
		n.Keys = cmp.Or(n.Keys, n.Steps)
		return err
	})
	if err != nil {
		return err
	}
	done.Left = hadKeys && done.Keys == e.Limit
	for _, table := range []string{`@inbox_replays`, `@inbox_starts`} {
		err := s.commit(ctx, done, func(run Runner, n *driver.Erased, deleted *int) error {
			err := run(ctx, statement(`delete from `+table+` where `+e.where.sql, e.where.args...).Count(deleted))
			if !hadKeys { // If no key was deleted, Keys reports the largest number of rows deleted from another table.
				n.Keys = max(*deleted-done.Keys, 0)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
