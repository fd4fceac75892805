package main

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// "dead retry --replay" stays close to the consumer, as the replay did, because live messages wait for the retried ones.
const (
	replayRetryBatch = 100
	paceInterval     = 50 * time.Millisecond
	// pacePatience is how long it waits for a batch that makes no progress. That is two polls of the default Parking.Poll.
	pacePatience = 10 * time.Second
)

// keepPaceWithConsumer returns an AfterBatch that waits until at most half a batch is left, unless the consumer is stopped.
func (r *bulkRun) keepPaceWithConsumer() func(context.Context, operations.BulkResult) error {
	retried := driver.ParkedFilter{State: driver.ParkedRetry, Error: r.req.Filter.Error, Limit: 2 * replayRetryBatch}
	return func(ctx context.Context, sofar operations.BulkResult) error {
		fewest := retried.Limit
		progress := r.p.Clock()
		for r.p.Clock().Sub(progress) < pacePatience {
			left, err := cli.Timed(ctx, &r.p.Process, func(ctx context.Context) (int, error) { return r.waitingForConsumer(ctx, retried) })
			if err != nil {
				return err
			}
			if left <= replayRetryBatch/2 {
				break
			}
			if left < fewest {
				fewest = left
				progress = r.p.Clock()
			}
			if err := r.p.Wait(ctx, paceInterval); err != nil {
				return err
			}
		}
		if r.p.Clock().Sub(progress) >= pacePatience {
			retried.After = sofar.LastID // These wait for something else.
		}
		return r.reportProgress(ctx, sofar)
	}
}

// waitingForConsumer counts the selected rows if their consumer runs.
func (r *bulkRun) waitingForConsumer(ctx context.Context, f driver.ParkedFilter) (int, error) {
	rows, err := r.db.admin.ListParked(ctx, f)
	if len(rows) == 0 {
		return 0, err
	}
	instances, err := r.db.admin.Instances(ctx, rows[0].Consumer)
	isWorking := func(i driver.Instance) bool { return i.Live && i.Pause != driver.PauseObeyed }
	if !slices.ContainsFunc(instances, isWorking) {
		return 0, err
	}
	return len(rows), nil
}
