package lambda

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
)

// Purge deletes expired keys until none is due or ctx ends. The next call continues its work.
func Purge(ctx context.Context, store driver.Purger, grace time.Duration) error {
	for {
		step, err := store.Purge(ctx, driver.PurgeRequest{Limit: inbox.DefaultPurgeLimit, Grace: grace})
		finished := step.Busy || !step.Left
		if err != nil || finished {
			return err
		}
	}
}
