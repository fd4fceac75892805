package operations

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file counts the expired keys that are not deleted yet. The type Admin is declared in admin.go.

// ExpiredKeys counts the keys of a consumer that have expired and wait for the purge.
type ExpiredKeys struct {
	Consumer string
	Count    int64
	// Oldest is when the first of them expired.
	Oldest time.Time
}

// Expired returns the backlog of the purge (the task that deletes expired keys), ordered by consumer. Unlike Stats, it
// reads only the MaxCount keys that expired first.
func (a *Admin) Expired(ctx context.Context) ([]ExpiredKeys, error) {
	now, err := a.Now(ctx)
	if err != nil {
		return nil, err
	}
	all, err := a.countExpired(ctx, firstExpired, now, MaxCount)
	if err != nil {
		return nil, fmt.Errorf("inboxadmin: count the expired keys: %w", err)
	}
	return all, nil
}

// KeptExpired counts the expired keys that the purge does not delete, because a waiting message or a repair may need
// them. It has the order and the limit of Expired.
func (a *Admin) KeptExpired(ctx context.Context) ([]ExpiredKeys, error) {
	now, err := a.Now(ctx)
	if err != nil {
		return nil, err
	}
	all, err := a.countExpired(ctx, expiredPage+` where `+sqlstore.IsAwaited, now, MaxCount)
	if err != nil {
		return nil, fmt.Errorf("inboxadmin: count the expired keys that are kept: %w", err)
	}
	return all, nil
}

const (
	// expiredPage selects the first $2 keys that expired up to $1.
	expiredPage = `(select tenant, consumer, message_key, expires_at from @inbox where expires_at <= $1 order by expires_at limit $2) as i`
	// firstExpired selects the keys of expiredPage that the purge may delete: those that no waiting message or repair
	// may still need.
	firstExpired = expiredPage + `
where ` + sqlstore.IsNotAwaited
)

// countExpired counts some keys by consumer. from is the SQL after FROM that selects them.
func (a *Admin) countExpired(ctx context.Context, from string, args ...any) (all []ExpiredKeys, err error) {
	if err := a.detectCitus(ctx); err != nil {
		return nil, err
	}
	err = a.query(ctx, `select consumer, count(*), min(expires_at) from `+from+` group by consumer order by consumer`, func(rows sqlstore.Rows) error {
		var e ExpiredKeys
		err := rows.Scan(&e.Consumer, &e.Count, (*column.Time)(&e.Oldest))
		all = append(all, e)
		return err
	}, args...)
	return all, err
}
