package lambda

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/inbox"
)

// Purge deletes expired keys until none is due or ctx ends. The next call continues its work.
func Purge(ctx context.Context, store inbox.Purger, grace time.Duration) error {
	for {
		step, err := store.Purge(ctx, inbox.PurgeRequest{Limit: inbox.DefaultPurgeLimit, Grace: grace})
		finished := step.Busy || !step.Left
		if err != nil || finished {
			return err
		}
	}
}
