package inboxadmin

import (
	"context"
	"fmt"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// Erase erases personal data of a key or a tenant, up to r.Limit rows of each kind. Call it until the
// result's Left is false. It returns an error for a request that r.Validate rejects.
func (a *Admin) Erase(ctx context.Context, r driver.EraseRequest) (driver.Erased, error) {
	return a.store.Erase(ctx, r)
}

// CountErasable returns what Erase would report over all its calls, except Busy and Left. It
// changes nothing and ignores r.Limit. It returns an error if r has neither MessageKey nor Tenant.
func (a *Admin) CountErasable(ctx context.Context, r driver.EraseRequest) (driver.Erased, error) {
	r.Limit = MaxCount
	if err := r.Validate(); err != nil {
		return driver.Erased{}, fmt.Errorf("inboxadmin: count erasable rows: %w", err)
	}
	count := a.erasableOfTenant
	if r.MessageKey != "" {
		count = a.erasableOfKey
	}
	e, err := count(ctx, r)
	if err != nil {
		return e, err
	}
	for _, scheduled := range []bool{true, false} {
		request := OutboxRequest{Filter: r.OutboxFilter(), DryRun: true}
		request.Filter.Scheduled = scheduled
		n, err := a.DiscardOutbox(ctx, request)
		if err != nil && !outboxUnused(err) {
			return e, err
		}
		e.Outbox, e.OutboxDenied = e.Outbox+n, e.OutboxDenied || sqlstate.IsDenied(err)
	}
	return e, nil
}

func (a *Admin) erasableOfTenant(ctx context.Context, r driver.EraseRequest) (driver.Erased, error) {
	const tenant = `tenant = $1 and ($2 = '' or consumer = $2)`
	var e driver.Erased
	count, keys, parked := &e.Results, tenant+` and result is not null`, tenant+` and state <> 'discarded'`
	if r.Keys {
		count, keys, parked = &e.Keys, tenant, tenant
	}
	if err := a.count(ctx, count, "inbox", keys, r.Tenant, r.Consumer); err != nil {
		return driver.Erased{}, err
	}
	err := a.count(ctx, &e.Parked, "inbox_parked", parked, r.Tenant, r.Consumer)
	return e, err
}

// erasableOfKey asks the store, which knows the stored form of a long key.
func (a *Admin) erasableOfKey(ctx context.Context, r driver.EraseRequest) (e driver.Erased, err error) {
	records, err := a.find(ctx, KeyFilter{MessageKey: r.MessageKey, Consumer: r.Consumer, Tenant: r.Tenant})
	if err != nil {
		return e, err
	}
	for i := range records {
		if r.Keys {
			e.Keys++
		} else if records[i].Result != nil {
			e.Results++
		}
	}
	if r.Keys && e.Keys == 0 { // A key that was deleted by hand may have left its replays.
		const where = `message_key = $1 and ($2 = '' or tenant = $2) and ($3 = '' or consumer = $3)`
		if err := a.count(ctx, &e.Keys, "inbox_replays", where, r.MessageKey, r.Tenant, r.Consumer); err != nil {
			return e, err
		}
	}
	parked, err := a.store.ListParked(ctx, driver.ParkedFilter{MessageKey: r.MessageKey, Tenant: r.Tenant, Consumer: r.Consumer, Limit: r.Limit})
	for i := range parked {
		if r.Keys || parked[i].State != driver.ParkedDiscarded {
			e.Parked++
		}
	}
	return e, err
}

func (a *Admin) count(ctx context.Context, n *int, table, where string, args ...any) error {
	if err := a.queryRow(ctx, `select count(*) from @`+table+` where `+where, args...).Scan(n); err != nil {
		return fmt.Errorf("inboxadmin: count the rows of %s: %w", table, err)
	}
	return nil
}
