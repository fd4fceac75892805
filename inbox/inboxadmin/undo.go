package inboxadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/inbox/internal/names"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// UndoRequest holds the arguments of Undo. No field is a wildcard.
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

// Undo makes handled messages new again, so that a replay runs them. Revert the handler's own writes
// first: until Undo, the keys keep duplicates from running. Consumers may run meanwhile.
//
// It deletes the keys with their results, pipeline steps, replay counts, crash marks and unpublished outbox
// messages, and the rows of discarded messages other than conflicts. Parked messages and dead letters stay,
// because the broker no longer has them. So does the horizon: a replay makes a message behind it a dead letter.
//
// Undo changes all keys in one transaction, or none. The error wraps inbox.ErrNotFound if a key was neither
// handled nor discarded. It wraps inbox.ErrInFlight if a key's pipeline or request is unfinished, unless its
// message was discarded.
func (a *Admin) Undo(ctx context.Context, r UndoRequest) (Repaired, error) {
	if err := r.validate(); err != nil {
		return Repaired{}, fmt.Errorf("inboxadmin: undo: %w", err)
	}
	// Consumers lock keys in this order too.
	keys := slices.Compact(slices.Sorted(slices.Values(r.MessageKeys)))
	done, err := a.repair(ctx, r.DryRun, map[string]string{"consumer": r.Consumer, "tenant": r.Tenant}, func(tx *repair) error {
		var refused []error
		for _, key := range keys {
			if err := undoKey(ctx, tx, key); err != nil {
				refused = append(refused, fmt.Errorf("key %q: %w", key, err))
			}
		}
		return errors.Join(refused...)
	})
	if err != nil {
		return done, fmt.Errorf("inboxadmin: undo keys of consumer %q: %w", r.Consumer, err)
	}
	if r.DryRun {
		return done, nil
	}
	actions := make([]PastAction, len(keys))
	for i, key := range keys {
		actions[i] = PastAction{Action: "undo", Detail: done.detail(), Key: inbox.Key{Tenant: r.Tenant, Consumer: r.Consumer, MessageKey: key}}
	}
	return done, a.record(ctx, actions...)
}

func (r *UndoRequest) validate() error {
	switch {
	case len(r.MessageKeys) == 0:
		return errors.New("field MessageKeys: must not be empty")
	case slices.ContainsFunc(r.MessageKeys, func(key string) bool { return key == "" || !sqlstore.Storable(key) }):
		return errors.New("field MessageKeys: a key must be valid UTF-8 without NUL, and not empty")
	}
	return errors.Join(names.CheckConsumer(r.Consumer), names.CheckTenant(r.Tenant))
}

// undoKey deletes what keeps the message of a key from running again.
func undoKey(ctx context.Context, tx *repair, key string) error {
	const (
		ofKey = ` where tenant = :tenant and consumer = :consumer and message_key = :key`
		// The row of a discarded conflict keeps the other body from taking the key.
		discarded = `@inbox_parked` + ofKey + ` and state = 'discarded' and reason <> '` + string(inbox.ReasonConflict) + `'`
	)
	// The text may also be the stored form of a long key, as "ackafter dead list" prints it.
	for _, form := range column.Forms(key) {
		tx.args["key"] = form
		if form == key || tx.any(ctx, `@inbox`+ofKey) || tx.any(ctx, `@inbox_parked`+ofKey) {
			break
		}
	}
	row := `select 1 as one from @inbox as i` + ofKey
	if !tx.dryRun {
		row += ` {lock i}`
	}
	keys := tx.count(ctx, `(`+row+`) as found`)
	dropped := tx.count(ctx, discarded)
	parked := tx.any(ctx, `@inbox_parked`+ofKey+` and state <> 'discarded'`)
	switch {
	case keys+dropped == 0 && parked:
		return fmt.Errorf("%w: it was not handled, but is parked or a dead letter: retry it", inbox.ErrNotFound)
	case keys+dropped == 0:
		return fmt.Errorf("%w for the tenant %q: check the tenant, or leave the key out if it was purged", inbox.ErrNotFound, tx.args["tenant"])
	case tx.any(ctx, `@inbox`+ofKey+` and status = 'processing'`) &&
		(parked || dropped == 0 || tx.any(ctx, `@inbox`+ofKey+` and lease_until > {now}`)):
		// Its next attempt would repeat the completed steps.
		return fmt.Errorf("%w: its run is unfinished: let it finish, or discard its message first", inbox.ErrInFlight)
	}
	tx.Keys = tx.Keys + keys
	tx.Parked = tx.Parked + dropped
	tx.Steps = tx.Steps + tx.count(ctx, `@inbox_steps`+ofKey)
	tx.OpenCalls += tx.count(ctx, `@inbox_steps`+ofKey+` and `+sqlstore.IsOpenCall)
	if keys > 0 { // Otherwise nothing is locked, and a row that commits now must stay.
		tx.write(ctx, `delete from @inbox`+ofKey, `delete from @inbox_steps`+ofKey, `delete from @inbox_replays`+ofKey)
		for _, table := range tx.outbox {
			tx.Outbox += tx.count(ctx, `@`+table+ofKey)
			tx.delete(ctx, table, "o", ofKey)
		}
	}
	tx.write(ctx, `delete from `+discarded, `delete from @inbox_starts`+ofKey)
	return nil
}
