package operations

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/cron"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// UndoRequest holds the arguments of Undo, which deletes keys so that their messages can run again. No field is a
// wildcard.
type UndoRequest struct {
	// Consumer is required.
	Consumer string
	// Tenant is the tenant of the keys. Empty: only keys that have no tenant.
	Tenant string
	// MessageKeys are the keys' full texts. At least one is required.
	MessageKeys []string
	// DryRun only checks and counts.
	DryRun bool
}

// Undo implements inboxadmin.Admin.Undo.
func (a *Admin) Undo(ctx context.Context, r UndoRequest) (Repaired, error) {
	if err := r.validate(); err != nil {
		return Repaired{}, fmt.Errorf("inboxadmin: undo: %w", err)
	}
	done, err := a.undo(ctx, &r)
	if err != nil {
		return done, fmt.Errorf("inboxadmin: undo keys of consumer %q: %w", r.Consumer, err)
	}
	return done, nil
}

func (r *UndoRequest) validate() error {
	switch {
	case len(r.MessageKeys) == 0:
		return errors.New("field MessageKeys: must not be empty")
	case slices.ContainsFunc(r.MessageKeys, func(key string) bool { return key == "" || !sqlstore.Storable(key) }):
		return errors.New("field MessageKeys: a key must be valid UTF-8 without NUL, and not empty")
	}
	return errors.Join(driver.CheckConsumer(r.Consumer), driver.CheckTenant(r.Tenant))
}

// undo deletes the keys in one transaction. If any key cannot be undone, it rolls back and reports each such key.
func (a *Admin) undo(ctx context.Context, r *UndoRequest) (Repaired, error) {
	if err := a.rejectSchedule(ctx, r.Consumer); err != nil {
		return Repaired{}, err
	}
	// Consumers lock keys in this order too.
	keys := slices.Compact(slices.Sorted(slices.Values(r.MessageKeys)))
	u := undoing{req: r}
	if !r.DryRun {
		var err error
		if u.record, err = a.newRecord(ctx, &PastAction{Action: "undo"}); err != nil {
			return Repaired{}, err
		}
	}
	return a.editKeys(ctx, r.DryRun, nil, func(tx *keyTransaction) error {
		u.tx = tx
		for page := range slices.Chunk(keys, pageSize) {
			u.undoPage(ctx, page)
		}
		u.storeRecord(ctx)
		u.keepHorizons(ctx)
		return errors.Join(u.refused...)
	})
}

// rejectSchedule fails for the name of a schedule. Its keys hold the only copy of its slots, so after an undo not even a
// repair could run them.
func (a *Admin) rejectSchedule(ctx context.Context, consumer string) error {
	definition, err := a.store.KeyDefinition(ctx, consumer)
	switch {
	case errors.Is(err, inbox.ErrNotFound): // Keys can exist without a registration.
		return nil
	case definition == cron.Key.Definition():
		return errors.New("it is a schedule, which never adds a slot again: use `ackafter repair` to run a slot again")
	}
	return err
}

func (r *UndoRequest) key(messageKey string) inbox.Key {
	return inbox.Key{Tenant: r.Tenant, Consumer: r.Consumer, MessageKey: messageKey}
}

// An undo deletes what would stop a key's message from running again, and nothing else. For example, for three keys:
//
//   - "7|paid" was handled. Its row of inbox goes, with its steps, duplicate counts and unsent outbox messages.
//   - "8|paid" is a dead letter that was discarded. That row goes, because it also stops a redelivery.
//   - "9|paid" was handled with the amount 10, and a conflict with the amount 12 was discarded. The row of inbox goes, but that of the
//     conflict stays. Otherwise a replay that meets the 12 first would run it, and make the 10 the conflict.

// These conditions take the arguments that undoing.args returns.
const (
	ofUndoneKeys = `tenant = $1 and consumer = $2 and message_key {in-texts $3} {replan}`
	// A discarded conflict stays, so that its body still cannot run under the key.
	isUndoneDiscard = `state = 'discarded' and reason <> '` + string(inbox.ReasonConflict) + `'`
)

// causedByKeys is ofUndoneKeys for the outbox and the scheduled messages.
var causedByKeys = sqlstore.HasCauseTenant("$1") + ` and consumer = $2 and message_key {in-texts $3} {replan}`

// undoneRows returns the condition that selects the rows of the given keys, in a table with an index on the key. On
// PostgreSQL it forces one index lookup for each key. With the plain condition ofUndoneKeys, a planner that expects the
// consumer to have few rows would read them all for each page. For the macros in braces, see
// internal/sqlstore/macros.md.
func undoneRows(table string) string {
	return `{found-by from {list $3 k text} as t cross join lateral (select x.ctid from @` + table + ` as x
  where x.tenant = $1 and x.consumer = $2 and x.message_key = t.k offset 0) as f} {filter ` + ofUndoneKeys + `}`
}

// undoing is the transaction of one Undo. It sends the same few statements for each page of keys.
type undoing struct {
	tx      *keyTransaction // the transaction, with its counts and its first error
	req     *UndoRequest
	record  *actionRecord    // writes the audit log; nil if nothing is recorded
	taken   []PastAction     // one entry for each undone key
	refused []error          // one error for each key that cannot be undone
	hidden  []driver.Horizon // the horizons that keepHorizons must store; see sqlstore.HiddenHorizons
}

// keyRows is what the tables hold for one stored key.
type keyRows struct {
	exists             bool // table inbox or inbox_parked has the key
	handled            bool // table inbox has it
	unfinished, leased bool // its pipeline run or request has not finished; a process has a valid lease on it
	parked             bool // it has a parked message that is not discarded
	discarded          int  // the number of its discarded rows that an undo deletes
}

// undoPage deletes what keeps the messages of some keys from running again.
func (u *undoing) undoPage(ctx context.Context, keys []string) {
	found := u.lock(ctx, keys)
	var all, handled, discarded []string
	for _, key := range keys {
		// The text may also be the stored form of a long key, as "ackafter dead list" prints it.
		forms := column.Forms(key)
		stored := forms[max(slices.IndexFunc(forms, func(form string) bool { return found[form].exists }), 0)]
		rows := found[stored]
		if err := u.refusal(&rows); err != nil {
			u.refused = append(u.refused, fmt.Errorf("key %q: %w", key, err))
			continue
		}
		u.taken = append(u.taken, PastAction{Key: u.req.key(key)})
		all = append(all, stored)
		if rows.handled { // Without a row nothing is locked, and a row that commits now must not be deleted.
			handled = append(handled, stored)
		}
		if rows.discarded > 0 {
			discarded = append(discarded, stored)
			u.tx.Parked += rows.discarded
		}
	}
	u.tx.Keys += len(handled)
	u.tx.Steps += u.count(ctx, "inbox_steps", undoneRows("inbox_steps"), all)
	u.tx.OpenCalls += u.count(ctx, "inbox_steps", undoneRows("inbox_steps")+` and `+sqlstore.IsOpenCall, all)
	// A key's row may have replaced an expired row of an earlier event, and then keeps that event from running again.
	// Read those events' times before the rows are deleted, so that keepHorizons can record them as purged.
	if len(handled) > 0 && !u.req.DryRun {
		u.send(ctx, sqlstore.HiddenHorizons(&u.hidden, `from @inbox as i {force-index primary} where `+undoneRows("inbox"), u.args(handled)...))
	}
	u.settleCalls(ctx, all)
	for _, table := range []string{"inbox", "inbox_steps", "inbox_replays"} {
		u.delete(ctx, table, undoneRows(table), handled)
	}
	for _, table := range outboxTables {
		u.tx.Outbox += u.count(ctx, table, causedByKeys, handled)
		u.delete(ctx, table, causedByKeys, handled)
	}
	u.delete(ctx, "inbox_parked", undoneRows("inbox_parked")+` and `+isUndoneDiscard, discarded)
	u.delete(ctx, "inbox_starts", undoneRows("inbox_starts"), all)
}

// settleCalls stores a Notice for each call of the keys whose outcome is unknown, and lets the keys make their calls
// again. It must run before their steps are deleted.
func (u *undoing) settleCalls(ctx context.Context, keys []string) {
	if len(keys) == 0 || u.req.DryRun || u.tx.err != nil {
		return
	}
	var writes []sqlstore.Statement
	if u.tx.OpenCalls > 0 {
		open := statement(`from @inbox_steps as s where `+undoneRows("inbox_steps")+` and `+sqlstore.IsOpenCall, u.args(keys)...)
		writes, u.tx.err = u.tx.sql.NoticesOf(ctx, u.tx.send, open)
	}
	stored := make([]sqlstore.Key, len(keys))
	for i, key := range keys {
		stored[i] = sqlstore.Key{Tenant: u.req.Tenant, Consumer: u.req.Consumer, MessageKey: key}
	}
	for _, st := range append(writes, sqlstore.ForgetCalls(u.req.Consumer, stored)) {
		u.send(ctx, st)
	}
}

// storeRecord adds the undone keys to the audit log. That entry is all that distinguishes an undone key from a purged
// one.
func (u *undoing) storeRecord(ctx context.Context) {
	if u.record == nil {
		return
	}
	u.record.detail = u.tx.detail()
	for _, st := range u.record.insert(u.taken...) {
		u.send(ctx, st)
	}
}

// keepHorizons raises the horizons (which say how far keys are purged), so that earlier events that had the undone keys
// do not run again. It must come last, because consumers also lock the keys first and the horizons second.
func (u *undoing) keepHorizons(ctx context.Context) {
	for _, st := range sqlstore.KeepHorizons(u.hidden) {
		u.send(ctx, st)
	}
}

// refusal returns why a key cannot be undone, or nil.
func (u *undoing) refusal(rows *keyRows) error {
	isUnknown := !rows.handled && rows.discarded == 0
	mayContinue := rows.parked || rows.discarded == 0 || rows.leased
	switch {
	case isUnknown && rows.parked:
		return fmt.Errorf("%w: it was not handled, but is parked or a dead letter: retry it", inbox.ErrNotFound)
	case isUnknown:
		return fmt.Errorf("%w for the tenant %q: check the tenant, or leave the key out if it was purged", inbox.ErrNotFound, u.req.Tenant)
	case rows.unfinished && mayContinue: // Its next attempt would repeat the completed steps.
		return fmt.Errorf("%w: its run is unfinished: let it finish, or discard its message first", inbox.ErrInFlight)
	}
	return nil
}

// lock reads the rows of all stored forms of keys. Except in a dry run, it locks those of table inbox.
func (u *undoing) lock(ctx context.Context, keys []string) map[string]keyRows {
	var forms []string
	for _, key := range keys {
		forms = append(forms, column.Forms(key)...)
	}
	handled := `select message_key, status = 'processing', coalesce(lease_until > {now}, false)
from @inbox as i {force-index primary} where ` + undoneRows("inbox") + ` order by message_key`
	if !u.req.DryRun {
		handled += ` {lock i}`
	}
	found := map[string]keyRows{}
	u.send(ctx, statement(handled, u.args(forms)...).Each(func(result sqlstore.Rows) error {
		var key string
		rows := keyRows{exists: true, handled: true}
		err := result.Scan(&key, &rows.unfinished, &rows.leased)
		found[key] = rows
		return err
	}))
	parked := `select message_key, count(*) filter (where state <> 'discarded') > 0, count(*) filter (where ` + isUndoneDiscard + `)
from @inbox_parked where ` + undoneRows("inbox_parked") + ` group by message_key`
	u.send(ctx, statement(parked, u.args(forms)...).Each(func(result sqlstore.Rows) error {
		var key string
		var isParked bool
		var discarded int
		err := result.Scan(&key, &isParked, &discarded)
		rows := found[key]
		rows.exists = true
		rows.parked = isParked
		rows.discarded = discarded
		found[key] = rows
		return err
	}))
	return found
}

// args returns $1 to $3 for the conditions above: the tenant, the consumer and the list of keys.
func (u *undoing) args(keys []string) []any {
	return []any{u.req.Tenant, u.req.Consumer, sqlstore.TextList(keys)}
}

// send runs a statement, unless an earlier one has failed. It keeps the error in u.tx.
func (u *undoing) send(ctx context.Context, st sqlstore.Statement) {
	if u.tx.err == nil {
		u.tx.err = u.tx.send(ctx, st)
	}
}

func (u *undoing) count(ctx context.Context, table, where string, keys []string) (n int) {
	if len(keys) > 0 {
		u.send(ctx, statement(`select count(*) from @`+table+` where `+where, u.args(keys)...).Scan(&n))
	}
	return n
}

func (u *undoing) delete(ctx context.Context, table, where string, keys []string) {
	if len(keys) > 0 && !u.req.DryRun {
		u.send(ctx, sqlstore.Change{Table: table, As: "o", Where: where}.With(u.args(keys)...))
	}
}
