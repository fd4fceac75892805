package operations

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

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

// actionID identifies the rows of an actionRecord.
type actionID struct {
	expires      int64 // microseconds
	user, action string
}

// condition returns the condition on its rows, and args followed by its own arguments.
func (id actionID) condition(args []any) (string, []any) {
	n := len(args)
	return fmt.Sprintf(`(expires_at = {time $%d} and actor = $%d and action = $%d)`, n+1, n+2, n+3), append(args, id.expires, id.user, id.action)
}

// readActions returns the newest rows that meet a condition, and the action of each. original is the SQL for that field.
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

// wholeActions reads pages of rows, and keeps those that are the last of their action. Each query skips the rest of
// the action with which the page before it ended.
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

// isNew reports whether neither this page nor one above belowID has listed the action.
func (t *actionTotal) isNew(belowID int64) bool {
	onEarlierPage := belowID > 0 && t.lastID >= belowID
	return t.count > 0 && !t.listed && !onEarlierPage
}

// list returns the whole action for its last row.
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

// addTotals adds the first actions of ids that totals lacks, up to limit.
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

// actionsOnKey returns the actions for KeyHistory.Actions. h has the key's rows.
func (a *Admin) actionsOnKey(ctx context.Context, f KeyFilter, h *KeyHistory) ([]PastAction, error) {
	all, err := a.Actions(ctx, ActionFilter{Key: inbox.Key{Tenant: f.Tenant, Consumer: f.Consumer, MessageKey: f.MessageKey}})
	if err != nil {
		return nil, err
	}
	// An erasure has one row, also if it covered a tenant, a prefix or all consumers.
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
	return all[max(len(all)-pageLimit(0), 0):], err
}

// hadRowFor reports whether the key had a row in an erasure's tenant and consumer at its time.
func (h *KeyHistory) hadRowFor(x *PastAction) bool {
	covers := func(k inbox.Key, since time.Time) bool {
		return k.Tenant == cmp.Or(x.Tenant, k.Tenant) && k.Consumer == cmp.Or(x.Consumer, k.Consumer) && !since.After(x.At)
	}
	return slices.ContainsFunc(h.Records, func(r KeyRecord) bool { return covers(r.Key, r.ProcessedAt) }) ||
		slices.ContainsFunc(h.Parked, func(p driver.ParkedRecord) bool { return covers(p.Key, p.ParkedAt) })
}
