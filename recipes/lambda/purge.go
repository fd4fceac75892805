package lambda

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/inbox"
)

// Purge deletes the keys that are due at its start, or until ctx ends. The next call continues its work.
func Purge[Tx any](ctx context.Context, store inbox.Store[Tx], grace time.Duration) error {
	start := time.Now()
	for {
		step, err := store.Purge(ctx, inbox.PurgeRequest{Limit: inbox.DefaultPurgeLimit, Grace: grace, MinAge: grace + time.Since(start)})
		finished := step.Busy || !step.Left
		if err != nil || finished {
			return err
		}
	}
}
