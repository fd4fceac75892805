package inboxadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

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
	// HandledAt is for keys that a plan has listed, and makes a repeated request harmless. It has the ProcessedAt that the plan
	// saw for each key. Undo then takes only the keys that were not handled again since, and for which no erasure is stored.
	// It skips the others without an error, and discarded messages stay discarded. Nil: Undo takes all MessageKeys.
	HandledAt map[string]time.Time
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
	done, keys, err := a.undo(ctx, &r)
	if err != nil {
		return done, fmt.Errorf("inboxadmin: undo keys of consumer %q: %w", r.Consumer, err)
	}
	if r.DryRun || len(keys) == 0 {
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

// undo also returns the keys that it has taken.
func (a *Admin) undo(ctx context.Context, r *UndoRequest) (done Repaired, taken []string, err error) {
	// Consumers lock keys in this order too.
	keys := slices.Compact(slices.Sorted(slices.Values(r.MessageKeys)))
	if r.HandledAt != nil {
		if keys, err = a.withoutErased(ctx, r, keys); err != nil {
			return done, nil, err
		}
	}
	done, err = a.repair(ctx, r.DryRun, nil, func(tx *repair) error {
		u := undoing{tx: tx, req: r}
		for page := range slices.Chunk(keys, pageSize) {
			u.undoPage(ctx, page)
		}
		u.keepHorizons(ctx)
		taken = u.taken
		return errors.Join(u.refused...)
	})
	return done, taken, err
}

// withoutErased returns the keys that no stored "forget" covers. Such a key is all that keeps the erased message from running.
func (a *Admin) withoutErased(ctx context.Context, r *UndoRequest, keys []string) (kept []string, err error) {
	for page := range slices.Chunk(keys, pageSize) {
		var wanted []string
		for _, key := range page {
			wanted = append(append(wanted, column.Stored(key)), prefixesOf(key)...)
		}
		slices.Sort(wanted)
		exact := map[string]bool{}
		prefixes := map[string]bool{}
		err := a.query(ctx, `select message_key, detail from @inbox_actions
where message_key {in-texts $3} and action = 'forget' and tenant in ('', $1) and consumer in ('', $2) {replan}`, func(rows sqlstore.Rows) error {
			var key, detail string
			err := rows.Scan(&key, &detail)
			exact[key] = true
			prefixes[key] = prefixes[key] || key == "" || strings.HasSuffix(detail, byPrefix)
			return err
		}, r.Tenant, r.Consumer, sqlstore.TextList(slices.Compact(wanted)))
		if err != nil && !errors.Is(err, inbox.ErrNoSchema) {
			return nil, fmt.Errorf("look for erased keys: %w", err)
		}
		for _, key := range page {
			hasErasedPrefix := slices.ContainsFunc(prefixesOf(key), func(prefix string) bool { return prefixes[prefix] })
			if !hasErasedPrefix && !exact[column.Stored(key)] {
				kept = append(kept, key)
			}
		}
	}
	return kept, nil
}

// prefixesOf returns the texts with which an erasure by prefix covers a key. The empty one is for a whole tenant.
func prefixesOf(key string) []string {
	key = column.Stored(key) + "|"
	all := []string{""}
	for i := range len(key) {
		if key[i] == '|' {
			all = append(all, key[:i], key[:i+1])
		}
	}
	return all
}
