package inboxadmin

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
)

// Erase erases personal data of a key or a tenant, up to r.Limit rows of each kind. Call it until the
// result's Left is false. It returns an error for a request that r.Validate rejects.
//
// With As, each call that erases something stores an action. With r.Keys, that has only the SHA-256 of the key.
func (a *Admin) Erase(ctx context.Context, r driver.EraseRequest) (driver.Erased, error) {
	done, err := a.store.Erase(ctx, r)
	if err != nil || done.Results+done.Keys+done.Parked+done.Outbox+done.Steps+done.Actions == 0 {
		return done, err
	}
	action := PastAction{Action: "forget", Key: inbox.Key{Tenant: r.Tenant, Consumer: r.Consumer, MessageKey: r.MessageKey}}
	action.Detail = fmt.Sprintf("results: %d, keys: %d, parked: %d, steps: %d, outbox: %d, actions: %d", done.Results, done.Keys, done.Parked, done.Steps, done.Outbox, done.Actions)
	if r.Prefix {
		action.Detail += ", by prefix"
	}
	if r.Keys {
		action.Action, action.MessageKey = "forget keys", ""
	}
	if r.Keys && r.MessageKey != "" {
		action.Detail += fmt.Sprintf(", of the key with the SHA-256 %x", sha256.Sum256([]byte(r.MessageKey)))
	}
	return done, a.record(ctx, action)
}

// CountErasable returns what Erase would report over all its calls. It changes nothing and ignores r.Limit and r.Before. It
// returns an error if r has neither MessageKey nor Tenant.
func (a *Admin) CountErasable(ctx context.Context, r driver.EraseRequest) (found driver.Erased, err error) {
	r.Limit = MaxCount
	if err = r.Validate(); err == nil {
		_, err = a.distributed(ctx)
	}
	if err == nil {
		found, err = a.dialect.SQL().CountErasable(ctx, a.read, &r)
	}
	if err != nil {
		return driver.Erased{}, fmt.Errorf("inboxadmin: count erasable rows: %w", err)
	}
	return found, nil
}
