package inboxadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/migrations"
)

// DefaultActionRetention is the default of Config.ActionRetention.
const DefaultActionRetention = 90 * 24 * time.Hour

// PastAction is a stored change by an operator; see Admin.As. An action on several keys or parked messages has
// one for each.
type PastAction struct {
	ID int64
	At time.Time
	// User and Note are the arguments of As.
	User, Note string
	// Action is retry, discard, correct, resolve, pause, resume, outbox retry, outbox discard, forget, forget keys,
	// undo, rename or horizon reset. A release may add others. Detail has what else it was given, and may be empty.
	Action, Detail string
	// Key and Destination say what it changed, as far as they apply. A long message key is in its stored form.
	inbox.Key
	Destination string

	// ParkedID is the parked message that it changed, or zero. The next three fields say how that had failed.
	ParkedID int64
	Reason   inbox.Reason
	Error    string
	Attempts int
	// Original is the body that a correction replaced. It is read only for a filter with a MessageKey.
	Original []byte
}

// ActionFilter selects past actions. A field with its zero value matches all.
type ActionFilter struct {
	inbox.Key
	Destination string
	// Since and Before match actions at or after Since, and before Before.
	Since, Before time.Time
	// BelowID matches lower ids, for paging.
	BelowID int64
	// Limit is the maximum number of actions. Zero or negative: 100.
	Limit int
}

// As returns an Admin on the same database that stores each of its changes with the user's name and a note,
// which may be empty. With an empty user it stores nothing, like the Admin that New returns.
//
// A change of parked messages and its record commit together. Other changes are recorded afterwards; if that fails,
// the error says that the change was made. If CheckActions returns one of the errors that it names, changes are
// made without a record.
func (a *Admin) As(user, note string) *Admin {
	acting := *a
	acting.user, acting.note = sqlstore.Text(user), sqlstore.Text(note)
	return &acting
}

// CheckActions returns nil if actions can be stored. The error wraps inbox.ErrSchemaVersion if the tables are older than
// migrations.OnCallVersion, errors.ErrUnsupported for a wrapper that does not embed the store, and the
// database's error if the role lacks a grant on inbox_actions.
func (a *Admin) CheckActions(ctx context.Context) error {
	err := a.requireActions(ctx)
	if err == nil {
		err = a.write(ctx, func(run sqlstore.Runner) error {
			return run(ctx, sqlstore.Statement{SQL: `insert into @inbox_actions (` + actionColumns + `) select ` + actionColumns + ` from @inbox_actions where false`},
				sqlstore.Statement{SQL: `update @inbox_actions set original = null where false`}, sqlstore.PurgeActions)
		})
	}
	if err != nil {
		return fmt.Errorf("inboxadmin: store an action: %w", err)
	}
	return nil
}

func (a *Admin) requireActions(ctx context.Context) error {
	return sqlstore.RequireMigration(ctx, a.read, migrations.OnCallVersion, "the log of actions")
}

// isUnavailable reports whether err means that a table of a later migration cannot be used.
func isUnavailable(err error) bool {
	return errors.Is(err, inbox.ErrSchemaVersion) || errors.Is(err, inbox.ErrNoSchema) || errors.Is(err, errors.ErrUnsupported) || sqlstate.IsDenied(err)
}

// records reports whether a stores its changes.
func (a *Admin) records(ctx context.Context) (bool, error) {
	if a.user == "" {
		return false, nil
	}
	if err := a.CheckActions(ctx); !isUnavailable(err) {
		return err == nil, err
	}
	return false, nil
}

// actionValues are the first six of actionColumns, for the arguments of actionArgs.
const (
	actionColumns = `acted_at, expires_at, actor, note, action, detail, tenant, consumer, message_key, destination`
	actionValues  = `{now}, {now} + {interval $1}, cast($2 as text), cast($3 as text), cast($4 as text), cast($5 as text)`
)

func (a *Admin) actionArgs(action, detail string, more ...any) []any {
	retention := cmp.Or(a.cfg.ActionRetention, DefaultActionRetention)
	return append([]any{retention.Microseconds(), a.user, a.note, action, sqlstore.Text(detail)}, more...)
}

// record stores changes that were made, if a records.
func (a *Admin) record(ctx context.Context, actions ...PastAction) error {
	ok, err := a.records(ctx)
	if ok {
		var inserts []sqlstore.Statement
		for i := range actions {
			x := &actions[i]
			inserts = append(inserts, sqlstore.Statement{
				SQL:  `insert into @inbox_actions (` + actionColumns + `) values (` + actionValues + `, $6, $7, $8, $9)`,
				Args: a.actionArgs(x.Action, x.Detail, sqlstore.Text(x.Tenant), sqlstore.Text(x.Consumer), sqlstore.Text(column.Stored(x.MessageKey)), sqlstore.Text(x.Destination)),
			})
		}
		err = a.write(ctx, func(run sqlstore.Runner) error { return run(ctx, inserts...) })
	}
	if err != nil {
		return fmt.Errorf("inboxadmin: the change was made, but its record may be missing: %w", err)
	}
	return nil
}

// recordParked returns the statement that stores an action on parked messages. It must precede their change.
func (a *Admin) recordParked(action string, ids []int64, keepBody bool) sqlstore.Statement {
	original := `null`
	if keepBody {
		original = `coalesce(p.body, {empty})`
	}
	return sqlstore.Statement{SQL: `insert into @inbox_actions (` + actionColumns + `, parked_id, reason, error, attempts, original)
select ` + actionValues + `, p.tenant, p.consumer, p.message_key, '', p.id, p.reason, p.error, p.attempts, ` + original + `
from @inbox_parked as p where p.id {in-ids $6} order by p.id`, Args: a.actionArgs(action, "", sqlstore.IDList(ids))}
}

// Actions returns the stored actions that have not expired, newest first. The error wraps inbox.ErrSchemaVersion if
// the tables are older than migrations.OnCallVersion.
func (a *Admin) Actions(ctx context.Context, f ActionFilter) (all []PastAction, err error) {
	where, args := sqlstore.ActionCondition(f.Key, f.Destination, f.Since, f.Before, f.BelowID)
	original := `null`
	if f.MessageKey != "" {
		original = `original`
	}
	if err = a.requireActions(ctx); err == nil {
		err = a.query(ctx, fmt.Sprintf(`select id, acted_at, actor, note, action, detail, tenant, consumer, message_key, destination,
  parked_id, reason, error, attempts, %s from @inbox_actions where %s order by id desc limit $%d`, original, where, len(args)+1), func(rows sqlstore.Rows) error {
			var x PastAction
			err := rows.Scan(&x.ID, (*column.Time)(&x.At), &x.User, &x.Note, &x.Action, &x.Detail, &x.Tenant, &x.Consumer, &x.MessageKey, &x.Destination,
				&x.ParkedID, &x.Reason, &x.Error, &x.Attempts, &x.Original)
			all = append(all, x)
			return err
		}, append(args, pageLimit(f.Limit))...)
	}
	if err != nil {
		return nil, fmt.Errorf("inboxadmin: list the actions: %w", err)
	}
	return all, nil
}
