package job

import (
	"context"
	"log/slog"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// deadInterval is the time between two purges of dead letters.
	deadInterval = 5 * time.Minute
	// deadLimit is how many rows one call deletes, and deadPause the time between two full calls.
	deadLimit = 1000
	deadPause = time.Second
)

// DeadLetterPurger deletes the old dead letters of one consumer.
type DeadLetterPurger struct {
	Env
	Store driver.Parker

	// Retention is inbox.Parking.DeadRetention.
	Retention time.Duration
	// KeepBlocking keeps dead letters that block a lane.
	KeepBlocking bool
}

// Run purges until ctx is canceled.
func (d DeadLetterPurger) Run(ctx context.Context) {
	for delay := retry.Jitter(time.Minute); retry.Sleep(ctx, delay) && d.WaitForDatabase(ctx); {
		callCtx, cancel := context.WithTimeout(ctx, StatementTimeout)
		n, err := d.Store.PurgeDead(callCtx, d.Consumer, d.Retention, d.KeepBlocking, deadLimit)
		cancel()
		switch {
		case err != nil && ctx.Err() == nil:
			d.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: purge of dead letters failed", slog.Any("error", err))
		case n > 0:
			d.Log.LogAttrs(ctx, slog.LevelInfo, "inbox: dead letters purged", slog.Int("messages", n), slog.Duration("older_than", d.Retention))
		}
		delay = deadInterval
		if n >= deadLimit {
			delay = deadPause
		}
	}
}
