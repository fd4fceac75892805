package lambda

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// Purge deletes the keys that are due at its start, or until ctx ends. The next call continues its work.
func Purge(ctx context.Context, store driver.Purger, grace time.Duration) error {
	start := time.Now()
	for {
		step, err := store.Purge(ctx, driver.PurgeRequest{Limit: inbox.DefaultPurgeLimit, Grace: grace, MinAge: grace + time.Since(start)})
		finished := step.Busy || !step.Left
		if err != nil || finished {
			return err
		}
	}
}
