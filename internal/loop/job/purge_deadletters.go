package job

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
)

const (
	// deadInterval is the time between two purges of dead letters.
	deadInterval = 5 * time.Minute
	// deadLimit is how many rows one call deletes at most. deadPause replaces deadInterval after a call that has
	// reached the limit.
	deadLimit = 1000
	deadPause = time.Second
)

// DeadLetterPurger deletes the old discarded messages of one consumer, and its old dead letters if the user has asked for that.
type DeadLetterPurger struct {
	Env
	Store driver.Parker

	// Retention is the age from which a row is deleted.
	Retention time.Duration
	// KeepDead keeps all dead letters. KeepBlocking keeps those that block the later messages of their lane.
	KeepDead, KeepBlocking bool
}

// Start starts a loop of owner that purges until ctx is canceled.
func (d DeadLetterPurger) Start(ctx context.Context, owner *sync.WaitGroup) {
	cadence.Repeat(ctx, owner, cadence.Until(time.Minute), func() time.Duration {
		if !d.WaitForDatabase(ctx) {
			return cadence.End
		}
		n, err := d.purge(cadence.Periodic(ctx, deadInterval))
		switch {
		case err != nil && ctx.Err() == nil:
			d.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: purge of dead letters failed", slog.Any("error", err))
		case n > 0:
			d.Log.LogAttrs(ctx, slog.LevelInfo, "inbox: dead letters purged", slog.Int("messages", n), slog.Duration("older_than", d.Retention))
		}
		if n >= deadLimit {
			return deadPause
		}
		return cadence.Until(deadInterval)
	})
}

func (d DeadLetterPurger) purge(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, StatementTimeout)
	defer cancel()
	if d.KeepDead {
		return d.Store.PurgeDiscarded(ctx, d.Consumer, d.Retention, deadLimit)
	}
	return d.Store.PurgeDead(ctx, d.Consumer, d.Retention, d.KeepBlocking, deadLimit)
}
