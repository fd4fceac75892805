package operations

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cron"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// RenameRequest holds the arguments of RenameConsumer.
type RenameRequest struct {
	// From and To are the consumer's old and new name. Both are required.
	From, To string

	// Tenant moves only this tenant's rows. Both names then have the horizon (the record of how far keys are purged), and
	// From can still run. From must receive no message of the tenant again, because it would treat each as new. Empty:
	// the whole consumer.
	Tenant string

	// Merge confirms that a consumer To, if it exists, is the same consumer as From. To then skips what From has handled.
	Merge bool

	// Stopped confirms that no process uses either name, where the database cannot tell: after a crash, and for
	// webhooks, HTTP middleware and other callers of Process or Claim. It does not override a heartbeat or a lease.
	Stopped bool

	// DryRun only checks and counts.
	DryRun bool
}

// RenameConsumer implements inboxadmin.Admin.RenameConsumer.
func (a *Admin) RenameConsumer(ctx context.Context, r RenameRequest) (done Repaired, err error) {
	err = errors.Join(driver.CheckConsumer(r.From), driver.CheckConsumer(r.To), driver.CheckTenant(r.Tenant))
	switch {
	case err != nil:
	case r.From == r.To:
		err = errors.New("the names must differ")
	default:
		args := map[string]string{
			"from": r.From, "to": r.To, "tenant": r.Tenant, "renamed": driver.RenamedDefinition(r.To),
			"job": driver.JobDestination(r.From), "queue": driver.JobDestination(r.To),
		}
		action := PastAction{Action: "rename", Tenant: r.Tenant, Consumer: r.To}
		var record *actionRecord
		if !r.DryRun {
			record, err = a.newRecord(ctx, &action)
		}
		if err == nil {
			done, err = a.editKeys(ctx, r.DryRun, args, func(tx *keyTransaction) error {
				if err := (&rename{tx, r}).run(ctx); err != nil || tx.err != nil {
					return err
				}
				action.Detail = "from " + r.From + ", " + tx.detail()
				return record.store(ctx, tx.send, &action)
			})
		}
	}
	if err != nil {
		return done, fmt.Errorf("inboxadmin: rename consumer %q to %q: %w", r.From, r.To, err)
	}
	return done, nil
}

// rename is the transaction of one RenameConsumer. In its statements, o is a row of the old name and n one
// of the new name.
type rename struct {
	*keyTransaction // the transaction, which keeps the first error and skips writes in a dry run
	RenameRequest
}

// run checks that the rename is allowed, counts the old name's rows, and moves them table by table. In the SQL, :from,
// :to and :tenant are the request's values. For the macros in braces, see internal/sqlstore/macros.md.
func (r *rename) run(ctx context.Context) error {
	r.write(ctx,
		// The purge must not raise a horizon of the old name after it was copied.
		`select 1 from @inbox_purges as p {lock p}`,
		// A process that starts now waits at its registration.
		`select 1 from @inbox_consumers as c where consumer in (:from, :to) order by consumer {lock c}`)
	if err := r.checkNames(ctx); err != nil {
		return err
	}
	if err := r.checkStopped(ctx); err != nil {
		return err
	}
	if r.any(ctx, `@inbox_repair_keys where consumer in (:from, :to)`) {
		return errors.New(`a repair of one of the names is open: finish or cancel it first, see "ackafter repair status"`)
	}
	both := `@inbox` + r.old() + ` and ` + twin("inbox", sameKey)
	if r.any(ctx, `@inbox`+r.old()+` and o.status = 'processing' and `+twin("inbox", sameKey+` and n.status = 'processing'`)) {
		return errors.New("both names have an unfinished run of the same key, whose steps cannot be merged: " +
			"finish it under one name, or discard and undo it there")
	}
	r.Keys = r.count(ctx, `@inbox`+r.old())
	r.Shared = r.count(ctx, both)
	r.Parked = r.count(ctx, `@inbox_parked`+r.old())
	r.Steps = r.count(ctx, `@inbox_steps`+r.old())
	for _, table := range outboxTables {
		r.Outbox += r.count(ctx, `@`+table+` as o`+causedByOldName)
	}
	r.moveJobs(ctx)
	r.moveRegistration(ctx)
	r.storeNotices(ctx)
	r.moveMessages(ctx)
	r.moveCalledKeys(ctx)
	r.moveHorizon(ctx)
	r.movePause(ctx)
	r.write(ctx, `update @inbox_actions as o set consumer = :to`+r.where())
	if r.Tenant == "" {
		r.write(ctx, `update @inbox_losses as o set consumer = :to where o.consumer = :from`)
		r.write(ctx, `update @inbox_notices as o set consumer = :to where o.consumer = :from`)
	}
	// A process may have registered just before the lock.
	if r.running(ctx) {
		return errRunning
	}
	if !r.dryRun && (r.any(ctx, `@inbox`+r.old()) || r.any(ctx, `@inbox_parked`+r.old())) {
		return errRunning
	}
	return nil
}

// causedByOldName is the WHERE clause for the rows o of the outbox and of the scheduled messages that the old name has added.
var causedByOldName = ` where o.consumer = :from and (:tenant = '' or ` + sqlstore.HasCauseTenant(":tenant") + `)`

// old returns the alias o and the WHERE clause that select the rows to move. Append it to the name of a table that has a
// tenant column.
func (r *rename) old() string { return ` as o` + r.where() }

func (r *rename) where() string {
	if r.Tenant == "" {
		return ` where o.consumer = :from`
	}
	return ` where o.tenant = :tenant and o.consumer = :from`
}

const (
	sameKey     = `n.tenant = o.tenant and n.message_key = o.message_key`
	sameMessage = sameKey + ` and n.fingerprint = o.fingerprint`
)

// twin returns an SQL condition that holds if the new name has a row n in table for which condition holds. condition may
// refer to the old name's row o.
func twin(table, condition string) string {
	return `exists (select 1 from @` + table + ` as n where n.consumer = :to and ` + condition + `)`
}

// definition returns the key definition of the consumer ":from" or ":to". For a consumer that was renamed, it returns the
// later name as successor instead.
func (r *rename) definition(ctx context.Context, name string) (definition, successor string) {
	r.read(ctx, `select coalesce(max(key_definition), '') from @inbox_consumers where consumer = `+name, &definition)
	if to, ok := driver.RenamedTo(definition); ok {
		return "", to
	}
	return definition, ""
}

// wasRejected selects the registration of the new name if that name has never been admitted to an input. Such a name has
// no binding (a stored link to a group, a queue or a route), apart from the kinds that are listed here. A renamed webhook
// or middleware leaves such a registration, because its route is known only at its first request.
const wasRejected = `@inbox_consumers where consumer = :to and is_new and not exists (select 1 from @inbox_bindings as b
  where b.consumer = :to and b.kind not in ('` + string(keyFormKinds+`', '`+driver.BindsBeside+`', '`+driver.BindsTogether+`', '`+
	driver.BindsModule+`', '`+driver.BindsSharedWith) + `'))`

// keyFormKinds lists the kinds of binding that describe the form of a name's keys. It is part of an SQL list, without the
// parentheses and the outermost quotes.
const keyFormKinds = driver.BindsTenants + `', '` + driver.BindsEndpoint + `', '` + driver.BindsEventID

// checkNames returns an error if the old name cannot be moved, or if the new name belongs to another consumer.
func (r *rename) checkNames(ctx context.Context) error {
	from, successor := r.definition(ctx, ":from")
	to, _ := r.definition(ctx, ":to")
	empty := !r.any(ctx, `@inbox`+r.old()) && !r.any(ctx, `@inbox_parked`+r.old())
	switch {
	case from == cron.Key.Definition():
		return errors.New("it is a schedule: add one with the new name and a From, and then retire the old one")
	case r.Tenant != "" && r.any(ctx, `@inbox_bindings where consumer = :from and name = :job`):
		return errors.New("it is a job, which cannot be renamed for one tenant: rename it without a tenant")
	case empty && successor != "":
		return fmt.Errorf("%w: it was already renamed to %q", inbox.ErrNotFound, successor)
	case empty && r.Tenant != "":
		return fmt.Errorf("%w: it has no keys or parked messages of the tenant %q", inbox.ErrNotFound, r.Tenant)
	case empty && from == "":
		return fmt.Errorf("%w: there is no such consumer", inbox.ErrNotFound)
	case from != "" && to != "" && from != to:
		return fmt.Errorf("the new name belongs to a consumer with other keys, made by %q and not by %q", to, from)
	// The new name is in use if it has keys, parked messages, or a registration of a consumer that was allowed to
	// start.
	case !r.Merge && (to != "" && !r.any(ctx, wasRejected) || r.any(ctx, `@inbox where consumer = :to`) || r.any(ctx, `@inbox_parked where consumer = :to`)):
		return errors.New("the new name is in use, and its consumer would skip every message that the old one has handled: " +
			"if both are the same consumer, confirm that with Merge (--merge)")
	}
	return nil
}

var errRunning = fmt.Errorf("%w: a process of one of the names is running: stop it; after a crash, wait %v and until its leases end",
	inbox.ErrInFlight, driver.InstanceTimeout)

// running reports whether either name has a recent heartbeat.
func (r *rename) running(ctx context.Context) bool {
	return r.any(ctx, `@inbox_runs where consumer in (:from, :to)
  and beat_at > {now} - {interval `+strconv.FormatInt(driver.InstanceTimeout.Microseconds(), 10)+`}`)
}

// checkStopped returns an error while a process could handle a moved key again under the old name.
func (r *rename) checkStopped(ctx context.Context) error {
	const leased = ` where consumer in (:from, :to) and lease_until > {now}`
	// A hold, which only delays a retried row, also sets lease_until, but shows no running process.
	if r.running(ctx) || r.any(ctx, `@inbox`+leased) || r.any(ctx, `@inbox_parked`+leased+` and not `+sqlstore.HasHold) {
		return errRunning
	}
	if r.Stopped {
		return nil
	}
	// Only Run records its stop, and it then deletes its heartbeat.
	if r.any(ctx, `@inbox_runs where consumer = :from`) || r.any(ctx, `@inbox where consumer = :from
  and processed_at > coalesce((select max(c.last_seen_at) from @inbox_consumers as c where c.consumer = :from), {-infinity})`) {
		return errors.New("the old name has no recorded stop, as after a crash or for a webhook, and a process that still runs " +
			"would handle duplicates again: make sure that none does, and confirm that with Stopped (--stopped)")
	}
	return nil
}

// moveJobs gives the new name the waiting jobs and the timers, if the old name is a job. It runs before moveRegistration,
// because the new name must not inherit the old one's queue.
func (r *rename) moveJobs(ctx context.Context) {
	if r.Tenant != "" {
		return
	}
	r.write(ctx, `delete from @inbox_bindings where consumer = :from and name = :job`)
	for _, table := range outboxTables {
		if r.any(ctx, `@`+table+` where destination = :job`) {
			r.write(ctx, `update @`+table+` as o set destination = :queue where o.destination = :job`)
		}
	}
}

// moveRegistration gives the new name the old name's registration. Unless only a tenant moves, it also moves the bindings
// and heartbeats, and marks the old name as renamed.
func (r *rename) moveRegistration(ctx context.Context) {
	// The new name's own bindings for the form of its keys must not remain next to those of the keys that it gets.
	r.write(ctx, `delete from @inbox_bindings where consumer = :to and kind in ('`+string(keyFormKinds)+`')`)
	// Copy the registration. If the new name has one, merge them, and keep the earlier progress (caught_up_at).
	if from, _ := r.definition(ctx, ":from"); from != "" {
		r.write(ctx, `insert into @inbox_consumers as c (consumer, key_definition, retention_us, first_seen_at, last_seen_at, caught_up_at)
select :to, key_definition, retention_us, first_seen_at, last_seen_at, caught_up_at from @inbox_consumers as o where consumer = :from
on conflict (consumer) do update set
  retention_us = case when c.key_definition = excluded.key_definition then c.retention_us else excluded.retention_us end,
  key_definition = excluded.key_definition, is_new = false,
  caught_up_at = case when c.caught_up_at is null or excluded.caught_up_at < c.caught_up_at then excluded.caught_up_at else c.caught_up_at end,
  first_seen_at = {least c.first_seen_at, excluded.first_seen_at}, last_seen_at = {greatest c.last_seen_at, excluded.last_seen_at}`)
	}
	if r.Tenant != "" { // A name without any binding could join the old name's group.
		r.write(ctx, `insert into @inbox_bindings (consumer, destination, kind, name, broker, added_at)
values (:to, '', '`+string(driver.BindsTenants)+`', '`+string(driver.WithTenants)+`', '', {now})`)
		return
	}
	// Mark the old name as renamed: its key definition now names its successor.
	r.write(ctx, `insert into @inbox_consumers (consumer, key_definition, first_seen_at, last_seen_at) values (:from, :renamed, {now}, {now})
on conflict (consumer) do update set key_definition = excluded.key_definition`)
	const old = ` where o.consumer = :from`
	r.write(ctx, `insert into @inbox_bindings (consumer, destination, kind, name, broker, added_at)
select :to, o.destination, o.kind, o.name, o.broker, o.added_at from @inbox_bindings as o`+old+`
on conflict (consumer, destination, kind, name, broker) do nothing`,
		`delete from @inbox_bindings where consumer = :from`,
		// For a name without bindings, the heartbeats show which inputs it owns, so they move too.
		`delete from @inbox_instances where consumer = :to`, `update @inbox_instances set consumer = :to where consumer = :from`)
	r.move(ctx, "inbox_runs", old, `n.run_id = o.run_id`)
	r.move(ctx, "inbox_rereads", old, `n.source = o.source and n.id = o.id`)
}

// move gives the selected rows of a table the new name. It deletes a row instead if the new name has one for which the
// condition same holds.
func (r *rename) move(ctx context.Context, table, rows, same string) {
	r.delete(ctx, table, "o", rows+` and `+twin(table, same))
	r.write(ctx, `update @`+table+` as o set consumer = :to`+rows)
}

// caution returns an SQL expression that ranks the parked row with the alias p. If both names have a row for one message,
// the row with the higher rank stays, so that a merge neither drops the only body nor runs a message that waits for an
// operator. With equal ranks the earlier row stays, because its id is its place in the lane's order.
func caution(p string) string {
	return `case when ` + p + `.reason = '` + string(inbox.ReasonEffectsUnknown) + `' then 3 when ` +
		p + `.state = 'dead' then 2 when ` + p + `.state = 'discarded' then 0 else 1 end`
}

// storeNotices stores a Notice for the calls of each unfinished run whose key the other name has finished. moveMessages
// then deletes the steps of those runs.
func (r *rename) storeNotices(ctx context.Context) {
	if r.err != nil || r.dryRun || r.Shared == 0 {
		return
	}
	steps := r.bind(`from @inbox_steps as s where s.consumer in (:from, :to) and exists (select 1 from @inbox as o
  join @inbox as n on ` + sameKey + r.where() + ` and n.consumer = :to and o.tenant = s.tenant and o.message_key = s.message_key
    and (s.consumer = :from and o.status = 'processing' or s.consumer = :to and n.status = 'processing'))`)
	var writes []sqlstore.Statement
	if writes, r.err = r.sql.NoticesOf(ctx, r.send, steps); r.err == nil {
		r.err = r.send(ctx, writes...)
	}
}

// moveMessages moves the keys, the parked messages and their related rows. If both names have a key, a finished row is
// preferred to an unfinished one, and then the row that expires later.
func (r *rename) moveMessages(ctx context.Context) {
	// replacedBy selects the new name's rows n for which table has an old row o that meets the condition.
	replacedBy := func(table, condition string) string {
		return ` where n.consumer = :to and exists (select 1 from @` + table + r.old() + ` and ` + condition + `)`
	}
	r.delete(ctx, "inbox", "n", replacedBy("inbox", sameKey+` and o.status = 'done'
  and (n.status <> 'done' or n.expires_at is not null and (o.expires_at is null or o.expires_at > n.expires_at))`))
	r.delete(ctx, "inbox_parked", "n", replacedBy("inbox_parked", sameMessage+` and (`+caution("o")+`, n.id) > (`+caution("n")+`, o.id)`))
	// Steps and duplicate counts stay with the row of their key.
	for _, table := range []string{"inbox_steps", "inbox_replays"} {
		r.delete(ctx, table, "n", replacedBy("inbox", sameKey)+` and not exists (select 1 from @inbox as i
  where i.tenant = n.tenant and i.consumer = n.consumer and i.message_key = n.message_key)`)
		r.delete(ctx, table, "o", r.where()+` and `+twin("inbox", sameKey))
	}
	r.move(ctx, "inbox", r.where(), sameKey)
	r.move(ctx, "inbox_parked", r.where(), sameMessage)
	// A message may have waited for a row that was merged away. It is due now, as after a discard.
	r.change(ctx, sqlstore.Change{Table: "inbox_parked", As: "p", Set: `next_attempt_at = {now}`,
		Where: `p.consumer = :to and p.state = 'waiting' and p.lane <> {empty}
  and not exists (select 1 from @inbox_parked as q
    where q.consumer = p.consumer and q.lane = p.lane and {in-lanes q} and q.id < p.id)`})
	r.move(ctx, "inbox_steps", r.where(), sameKey+` and n.step = o.step`)
	r.move(ctx, "inbox_replays", r.where(), sameKey)
	r.move(ctx, "inbox_starts", r.where(), sameMessage)
	for _, table := range outboxTables {
		r.write(ctx, `update @`+table+` as o set consumer = :to`+causedByOldName)
	}
	for _, table := range []string{"inbox_parked", "inbox"} { // the jobs that the consumer has caused
		r.change(ctx, sqlstore.Change{Table: table, As: "o", Set: `cause_consumer = :to`, Where: `o.cause_consumer = :from and :tenant in ('', o.tenant)`})
	}
}

// moveCalledKeys gives the new name the hashes of the keys that have made external calls. A hash does not show its tenant, so
// after the move of one tenant both names have them all.
func (r *rename) moveCalledKeys(ctx context.Context) {
	r.write(ctx, `insert into @inbox_called_keys as c (consumer, key_hash, expires_at)
select :to, o.key_hash, o.expires_at from @inbox_called_keys as o where o.consumer = :from
on conflict (consumer, key_hash) do update set expires_at = {greatest c.expires_at, excluded.expires_at}`)
	if r.Tenant == "" {
		r.write(ctx, `delete from @inbox_called_keys where consumer = :from`)
	}
}

// movePause moves an operator's pause, which is the row without a worker. If both names have one, the pause that ends
// later stays. The pauses that processes report expire by themselves.
func (r *rename) movePause(ctx context.Context) {
	const old = ` where o.worker = '' and o.consumer = :from`
	if r.Tenant != "" || !r.any(ctx, `@inbox_pauses as o`+old) {
		return
	}
	r.delete(ctx, "inbox_pauses", "n", ` where n.worker = '' and n.consumer = :to and n.until is not null
  and exists (select 1 from @inbox_pauses as o`+old+` and (o.until is null or o.until > n.until))`)
	r.move(ctx, "inbox_pauses", old, `n.worker = ''`)
}

// moveHorizon gives the new name horizons that cover what either name has purged. A horizon records up to where the
// purge has deleted the keys of a source partition.
func (r *rename) moveHorizon(ctx context.Context) {
	// A partition without a row of its own uses the consumer's event time, which is in the row with an empty source. So
	// each name first gets a row with that time for each partition that only the other name knows. Then the two names'
	// rows are merged, and the higher values win.
	const inherit = `insert into @inbox_horizons (consumer, source, event_time, updated_at)
select whole.consumer, other.source, whole.event_time, whole.updated_at from @inbox_horizons as whole, @inbox_horizons as other
where whole.consumer in (:from, :to) and whole.source = '' and other.consumer in (:from, :to) and other.consumer <> whole.consumer
on conflict (consumer, source) do nothing`
	r.write(ctx, inherit, `insert into @inbox_horizons as h (consumer, source, position, event_time, updated_at)
select :to, source, position, event_time, updated_at from @inbox_horizons as o where consumer = :from
on conflict (consumer, source) do update set updated_at = {greatest h.updated_at, excluded.updated_at},
  position = case when h.position is null or excluded.position > h.position then excluded.position else h.position end,
  event_time = case when h.event_time is null or excluded.event_time > h.event_time then excluded.event_time else h.event_time end`)
	if r.Tenant == "" {
		r.write(ctx, `delete from @inbox_horizons where consumer = :from`)
	}
}
