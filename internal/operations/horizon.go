package operations

import (
	"context"
	"fmt"

	"github.com/ackafter/ackafter/inbox"
)

// Horizons returns how far the purge has deleted the keys of each source partition, for one consumer
// or, with an empty name, for all. They are ordered by consumer and source.
func (a *Admin) Horizons(ctx context.Context, consumer string) ([]inbox.Horizon, error) {
	return a.store.Horizons(ctx, consumer)
}

// ResetHorizon implements inboxadmin.Admin.ResetHorizon.
func (a *Admin) ResetHorizon(ctx context.Context, consumer, source string) error {
	const where = " where consumer = $1 and source = $2"
	if err := a.checkActions(ctx); err != nil {
		return fmt.Errorf("inboxadmin: reset the horizon: %w", err)
	}
	// The positions go first, so that a concurrent purge cannot restore the horizon from them.
	err := a.dialect.Write(ctx, a.db, statement("update @inbox set position = null"+where+" and position is not null", consumer, source))
	if err != nil {
		return fmt.Errorf("inboxadmin: clear the positions of the keys: %w", err)
	}
	// The row stays. Without it, the horizon of the whole consumer would apply.
	var n int
	err = a.dialect.Write(ctx, a.db, statement("update @inbox_horizons set position = null, event_time = null"+where, consumer, source))
	if err == nil {
		err = a.run(ctx, statement("select count(*) from @inbox_horizons"+where, consumer, source).Scan(&n))
	}
	if err != nil {
		return fmt.Errorf("inboxadmin: clear the horizon: %w", err)
	}
	if n == 0 {
		return fmt.Errorf("inboxadmin: horizon of consumer %q for source %q: %w", consumer, source, inbox.ErrNotFound)
	}
	return a.record(ctx, PastAction{Action: "horizon reset", Key: inbox.Key{Consumer: consumer}, Detail: source})
}
