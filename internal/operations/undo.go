package operations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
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
	// saw for each key. Undo then takes only the keys that were not handled again since, nor erased since they were handled.
	// It skips the others without an error, and discarded messages stay discarded. Nil: Undo takes all MessageKeys,
	// even erased ones. Admin.KeyStatuses shows why a key is skipped.
	HandledAt map[string]time.Time
	// Plan names the plan that has listed the keys. It is stored with the action, and returned as KeyStatus.UndoneBy. It may be empty.
	Plan string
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

func (a *Admin) undo(ctx context.Context, r *UndoRequest) (Repaired, error) {
	// Consumers lock keys in this order too.
	keys := slices.Compact(slices.Sorted(slices.Values(r.MessageKeys)))
	u := undoing{req: r}
	var err error
	if r.HandledAt != nil {
		if u.erasedAt, err = a.erasures(ctx, r, keys); err != nil {
			return Repaired{}, err
		}
	}
	if !r.DryRun {
		if u.record, err = a.newRecord(ctx, &PastAction{Action: "undo"}); err != nil {
			return Repaired{}, err
		}
	}
	return a.repair(ctx, r.DryRun, nil, func(tx *repair) error {
		u.tx = tx
		for page := range slices.Chunk(keys, pageSize) {
			u.undoPage(ctx, page)
		}
		u.storeRecord(ctx)
		u.keepHorizons(ctx)
		return errors.Join(u.refused...)
	})
}

// erasures returns KeyStatus.ErasedAt for keys. An erased key is all that keeps its message from running.
func (a *Admin) erasures(ctx context.Context, r *UndoRequest, keys []string) (map[string]time.Time, error) {
	erasedAt := map[string]time.Time{}
	for page := range slices.Chunk(keys, pageSize) {
		full := make([]inbox.Key, len(page))
		for i, key := range page {
			full[i] = r.key(key)
		}
		statuses := make([]KeyStatus, len(page))
		if err := a.readKeyActions(ctx, full, statuses); err != nil {
			return nil, err
		}
		for i, key := range page {
			erasedAt[key] = statuses[i].ErasedAt
		}
	}
	return erasedAt, nil
}

func (r *UndoRequest) key(messageKey string) inbox.Key {
	return inbox.Key{Tenant: r.Tenant, Consumer: r.Consumer, MessageKey: messageKey}
}
