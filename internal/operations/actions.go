package operations

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/process"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file writes and reads the audit log of operators' changes. The type Admin is declared in admin.go.

// DefaultActionRetention is the default of Config.ActionRetention.
const DefaultActionRetention = 90 * 24 * time.Hour

// PastAction is an entry in the audit log of operators' changes; see Admin.As. An action on several keys or messages is
// stored as one row, called a part, for each of them.
//
// With ActionFilter.Fold, one PastAction stands for all parts. It then has the ID and the time of the last part, and
// those fields of Key and Destination on which all parts agree. With several parts, it describes no earlier failure.
type PastAction struct {
	ID int64
	At time.Time
	// User and Note are the arguments of As.
	User, Note string
	// Action is retry, discard, correct, resolve, pause, resume, outbox retry, outbox discard, timer cancel, timer run,
	// forget, forget keys, undo, replay, repair plan, repair run, repair cancel, rename, retire, dismiss losses, dismiss notice or
	// horizon reset. A release may add others. Detail describes the action's other arguments, and may be empty.
	Action, Detail string
	// Key and Destination say what it changed, as far as they apply. A long message key is in its stored form.
	inbox.Key
	Destination string

	// ParkedID is the parked message that the action changed, or zero. The next three fields say how that message had
	// failed.
	ParkedID int64
	Reason   inbox.Reason
	Error    string
	Attempts int
	// Original is the body that a correction replaced. It is read only for a filter with a MessageKey.
	Original []byte

	// Count is how many of its parts match the filter: the messages that it retried or discarded, or the keys that it
	// undid. Other actions have one part, and their numbers in Detail.
	Count int
}

// ActionFilter selects past actions. A field with its zero value matches all.
type ActionFilter struct {
	inbox.Key
	Destination string
	// Since and Before match actions at or after Since, and before Before.
	Since, Before time.Time
	// BelowID matches lower ids, for paging.
	BelowID int64
	// Limit is the maximum number of elements. Zero or negative: 100.
	Limit int
	// PartsOf is the ID of an action, or of any of its parts. It matches all parts of that action.
	PartsOf int64
	// Fold returns each action as a whole. MessageKey and PartsOf override it. Default false: each part is an
	// element, with a Count of 1.
	Fold bool
}

// As implements inboxadmin.Admin.As. It returns an Admin that records its changes under user and note. With an empty
// user, it records nothing.
func (a *Admin) As(user, note string) *Admin {
	acting := *a
	acting.user = sqlstore.Text(user)
	acting.note = note
	return &acting
}

// programUser returns the user name that an Admin records if As was not called: the program and its process.
func programUser() string {
	path, _ := os.Executable() // If the path is unknown, the process name still says who acted.
	return sqlstore.Text("program " + filepath.Base(path) + " on " + process.Name())
}

// actionValues has the values for the first six of actionColumns. It takes the arguments that actionRecord.args
// returns. The words in braces, here and below, are SQL macros; see internal/sqlstore/macros.md.
const (
	actionColumns = `acted_at, expires_at, actor, note, action, detail, tenant, consumer, message_key, destination`
	actionValues  = `{now}, {time $1}, cast($2 as text), cast($3 as text), cast($4 as text), cast($5 as text)`
)

// actionRecord writes the rows of one action to the audit log, in any number of transactions. There is no column for an
// action's id: rows belong to one action if they have the same user, action name and expiry, to the microsecond. The
// expiry has an index. This rule is part of the stored format.
type actionRecord struct {
	expires                    time.Time
	user, note, action, detail string
}

// newRecord deletes the expired actions, and returns a record with the Action, Detail and Note of x. The caller then
// inserts its rows. It returns nil if this Admin stores no actions.
func (a *Admin) newRecord(ctx context.Context, x *PastAction) (*actionRecord, error) {
	if a.user == "" {
		return nil, nil
	}
	now, err := a.databaseNow(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.write(ctx, func(run sqlstore.Runner) error { return run(ctx, sqlstore.PurgeActions) }); err != nil {
		return nil, fmt.Errorf("delete the expired actions: %w", err)
	}
	retention := cmp.Or(a.cfg.ActionRetention, DefaultActionRetention)
	return &actionRecord{expires: now.Add(retention), user: a.user, note: cmp.Or(a.note, x.Note), action: x.Action, detail: x.Detail}, nil
}

// args returns the arguments of an insert: $1 to $5 for actionValues, and the encoded list rows as $6.
func (r *actionRecord) args(rows string) []any {
	return []any{r.expires.UnixMicro(), r.user, column.Text(r.note, MaxNote*utf8.UTFMax), r.action, sqlstore.Text(r.detail), rows}
}

// insert returns the statements that store the Key, Destination, Error and Attempts of parts.
func (r *actionRecord) insert(parts ...PastAction) (inserts []sqlstore.Statement) {
	text := sqlstore.Text
	for chunk := range slices.Chunk(parts, pageSize) {
		rows := sqlstore.List(chunk, func(x PastAction) []any {
			return []any{text(x.Tenant), text(x.Consumer), text(column.Stored(x.MessageKey)), text(x.Destination), text(x.Error), x.Attempts}
		})
		inserts = append(inserts, statement(`insert into @inbox_actions (`+actionColumns+`, error, attempts)
select `+actionValues+`, t.tenant, t.consumer, t.message_key, t.destination, t.failure, t.attempts
from {list $6 tenant text, consumer text, message_key text, destination text, failure text, attempts integer} as t order by t.n`, r.args(rows)...))
	}
	return inserts
}

// bodyCopy says whether the audit log gets a copy of a parked message's body.
type bodyCopy bool

const (
	withBody    bodyCopy = true
	withoutBody bodyCopy = false
)

// insertParked returns the statement that stores a part for each parked message. It copies values from the messages'
// rows, so it must run before they are changed.
func (r *actionRecord) insertParked(ids []int64, body bodyCopy) sqlstore.Statement {
	original := `null`
	if body == withBody {
		original = `coalesce(p.body, {empty})`
	}
	return statement(`insert into @inbox_actions (`+actionColumns+`, parked_id, reason, error, attempts, original)
select `+actionValues+`, p.tenant, p.consumer, p.message_key, '', p.id, p.reason, p.error, p.attempts, `+original+`
from @inbox_parked as p where p.id {in-ids $6} order by p.id`, r.args(sqlstore.IDList(ids))...)
}

// setDetail returns the statement that replaces the detail of the stored parts.
func (r *actionRecord) setDetail(detail string) sqlstore.Statement {
	return statement(`update @inbox_actions set detail = $4 where expires_at = {time $1} and actor = $2 and action = $3`,
		r.expires.UnixMicro(), r.user, r.action, sqlstore.Text(detail))
}

// store inserts an action of one part, with the Detail of x. A nil record stores nothing.
func (r *actionRecord) store(ctx context.Context, run sqlstore.Runner, x *PastAction) error {
	if r == nil {
		return nil
	}
	r.detail = x.Detail
	return run(ctx, r.insert(*x)...)
}

// writeAction calls change and stores the action x in one transaction, so that both commit or neither does. change may
// set x.Detail. If change reports that there was nothing to change, no action is stored.
func (a *Admin) writeAction(ctx context.Context, x *PastAction, change func(sqlstore.Runner) (changed bool, err error)) (changed bool, _ error) {
	record, err := a.newRecord(ctx, x)
	if err != nil {
		return false, err
	}
	err = a.write(ctx, func(run sqlstore.Runner) (err error) {
		if changed, err = change(run); err != nil || !changed {
			return err
		}
		return record.store(ctx, run, x)
	})
	return changed && err == nil, err
}

// Actions implements inboxadmin.Admin.Actions.
func (a *Admin) Actions(ctx context.Context, f ActionFilter) (all []PastAction, err error) {
	f.Limit = pageLimit(f.Limit)
	list := a.actionParts
	if f.Fold && f.MessageKey == "" && f.PartsOf == 0 {
		list = a.wholeActions
	}
	if all, err = list(ctx, &f); err != nil {
		return nil, fmt.Errorf("inboxadmin: list the actions: %w", err)
	}
	return all, nil
}

// actionID holds the values that all rows of one action share, and so identifies the action.
type actionID struct {
	expires      int64 // microseconds
	user, action string
}

// condition returns the SQL condition that selects the action's rows, and args with the condition's arguments appended.
func (id actionID) condition(args []any) (string, []any) {
	n := len(args)
	return fmt.Sprintf(`(expires_at = {time $%d} and actor = $%d and action = $%d)`, n+1, n+2, n+3), append(args, id.expires, id.user, id.action)
}

// readActions returns the newest rows that meet a condition, and the action to which each belongs. original is the SQL
// expression for PastAction.Original: the column, or null to leave the bodies unread.
func (a *Admin) readActions(ctx context.Context, original, where string, args []any, limit int) (all []PastAction, ids []actionID, err error) {
	err = a.query(ctx, fmt.Sprintf(`select id, acted_at, expires_at, actor, note, action, detail, tenant, consumer, message_key, destination,
  parked_id, reason, error, attempts, %s from @inbox_actions where %s order by id desc limit $%d`, original, where, len(args)+1), func(rows sqlstore.Rows) error {
		x := PastAction{Count: 1}
		var expires time.Time
		err := rows.Scan(&x.ID, (*column.Time)(&x.At), (*column.Time)(&expires), &x.User, &x.Note, &x.Action, &x.Detail,
			&x.Tenant, &x.Consumer, &x.MessageKey, &x.Destination, &x.ParkedID, &x.Reason, &x.Error, &x.Attempts, &x.Original)
		all = append(all, x)
		ids = append(ids, actionID{expires.UnixMicro(), x.User, x.Action})
		return err
	}, append(args, limit)...)
	return all, ids, err
}

// actionParts lists the matching rows, each as an element of its own.
func (a *Admin) actionParts(ctx context.Context, f *ActionFilter) ([]PastAction, error) {
	where, args := sqlstore.ActionCondition(f.Key, f.Destination, f.Since, f.Before, f.BelowID)
	if f.PartsOf != 0 {
		_, ids, err := a.readActions(ctx, `null`, `id = $1`, []any{f.PartsOf}, 1)
		if err != nil || len(ids) == 0 {
			return nil, err
		}
		var same string
		same, args = ids[0].condition(args)
		where += ` and ` + same
	}
	original := `null`
	if f.MessageKey != "" {
		original = `original`
	}
	parts, _, err := a.readActions(ctx, original, where, args, f.Limit)
	return parts, err
}

// wholeActions lists the matching actions with one element for each, see ActionFilter.Fold. It reads pages of rows,
// newest first, and keeps the last row of each action. Each query skips the remaining rows of the action with which the
// previous page ended.
func (a *Admin) wholeActions(ctx context.Context, f *ActionFilter) (all []PastAction, err error) {
	totals := map[actionID]*actionTotal{}
	below := f.BelowID
	var skipped actionID
	for len(all) < f.Limit {
		where, args := sqlstore.ActionCondition(f.Key, f.Destination, f.Since, f.Before, below)
		same, args := skipped.condition(args)
		rows, ids, err := a.readActions(ctx, `null`, where+` and not `+same, args, pageSize)
		if err == nil {
			err = a.addTotals(ctx, f, ids, f.Limit-len(all), totals)
		}
		if err != nil || len(rows) == 0 {
			return all, err
		}
		for i := range rows {
			total, known := totals[ids[i]]
			if !known || len(all) == f.Limit {
				break
			}
			if total.isNew(f.BelowID) {
				all = append(all, total.list(rows[i]))
			}
			below = rows[i].ID
			skipped = ids[i]
		}
	}
	return all, nil
}

// actionTotal summarizes the rows of an action that match a filter.
type actionTotal struct {
	count  int
	lastID int64
	// same reports whether the rows agree in the tenant, the consumer, the key and the destination.
	same   [4]bool
	listed bool
}

// isNew reports whether the action has yet to be listed, on this page or on an earlier one. belowID is
// ActionFilter.BelowID.
func (t *actionTotal) isNew(belowID int64) bool {
	onEarlierPage := belowID > 0 && t.lastID >= belowID
	return t.count > 0 && !t.listed && !onEarlierPage
}

// list marks the action as listed, and turns its last row x into an element that describes the whole action.
func (t *actionTotal) list(x PastAction) PastAction {
	t.listed = true
	x.Count = t.count
	if t.count == 1 {
		return x
	}
	x.ParkedID = 0
	x.Reason = ""
	x.Error = ""
	x.Attempts = 0
	for i, field := range []*string{&x.Tenant, &x.Consumer, &x.MessageKey, &x.Destination} {
		if !t.same[i] {
			*field = ""
		}
	}
	return x
}

// addTotals reads the totals of the first limit actions in ids that have no entry in totals yet.
func (a *Admin) addTotals(ctx context.Context, f *ActionFilter, ids []actionID, limit int, totals map[actionID]*actionTotal) error {
	var expiries []int64
	for _, id := range ids {
		if totals[id] == nil && len(expiries) < limit {
			totals[id] = new(actionTotal)
			expiries = append(expiries, id.expires)
		}
	}
	if len(expiries) == 0 {
		return nil
	}
	where, args := sqlstore.ActionCondition(f.Key, f.Destination, f.Since, f.Before, 0)
	return a.query(ctx, fmt.Sprintf(`select expires_at, actor, action, count(*), max(id), min(tenant) = max(tenant), min(consumer) = max(consumer),
  min(message_key) = max(message_key), min(destination) = max(destination)
from @inbox_actions where %s and expires_at {in-times $%d} group by expires_at, actor, action`, where, len(args)+1), func(rows sqlstore.Rows) error {
		var id actionID
		var t actionTotal
		var expires time.Time
		err := rows.Scan((*column.Time)(&expires), &id.user, &id.action, &t.count, &t.lastID, &t.same[0], &t.same[1], &t.same[2], &t.same[3])
		id.expires = expires.UnixMicro()
		if wanted := totals[id]; wanted != nil && !wanted.listed {
			*wanted = t
		}
		return err
	}, append(args, sqlstore.IDList(expiries))...)
}

// actionsOnKey returns the actions for KeyHistory.Actions: those on the key itself, and the erasures that have covered
// it. h.Records and h.Parked must be filled already.
func (a *Admin) actionsOnKey(ctx context.Context, f KeyFilter, h *KeyHistory) ([]PastAction, error) {
	all, err := a.Actions(ctx, ActionFilter{Tenant: f.Tenant, Consumer: f.Consumer, MessageKey: f.MessageKey})
	if err != nil {
		return nil, err
	}
	// An erasure has one row, also if it covered a tenant, a prefix or all consumers. So look under the empty key too,
	// and under each prefix that ends at a "|", which separates the parts of a key.
	stored := sqlstore.Text(column.Stored(f.MessageKey))
	names := []string{"", stored}
	for i, c := range stored {
		if c == '|' {
			names = append(names, stored[:i], stored[:i+1])
		}
	}
	erasures, _, err := a.readActions(ctx, `null`, `message_key {in-texts $1} and action = 'forget' and expires_at > {now}`, []any{sqlstore.TextList(names)}, MaxCount)
	for _, x := range erasures {
		coversKey := x.MessageKey == "" || x.MessageKey == stored || strings.HasSuffix(x.Detail, byPrefix)
		if coversKey && h.hadRowFor(&x) {
			all = append(all, x)
		}
	}
	slices.SortStableFunc(all, func(a, b PastAction) int { return cmp.Compare(a.ID, b.ID) })
	all = slices.CompactFunc(all, func(a, b PastAction) bool { return a.ID == b.ID })
	return all[max(len(all)-pageLimit(0), 0):], err // the newest 100
}

// hadRowFor reports whether the key already had a row at the time of the erasure x, under a tenant and consumer that x
// covers.
func (h *KeyHistory) hadRowFor(x *PastAction) bool {
	covers := func(k inbox.Key, since time.Time) bool {
		return k.Tenant == cmp.Or(x.Tenant, k.Tenant) && k.Consumer == cmp.Or(x.Consumer, k.Consumer) && !since.After(x.At)
	}
	return slices.ContainsFunc(h.Records, func(r KeyRecord) bool { return covers(r.Key, r.ProcessedAt) }) ||
		slices.ContainsFunc(h.Parked, func(p driver.ParkedRecord) bool { return covers(p.Key, p.ParkedAt) })
}
