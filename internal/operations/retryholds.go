package operations

import (
	"context"
	"maps"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/lanehold"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

const (
	// holdWait is how long a retry waits for its held rows. The consumer's instances release the rest.
	holdWait = 2500 * time.Millisecond
	// planLifetime is how long a retry relies on the instances that it has read, if they need a hold.
	planLifetime = time.Second
)

// retryHolds keeps the dead letters of one action from running beside live messages of their lanes. See package lanehold.
type retryHolds struct {
	admin      *Admin
	byConsumer map[string]*consumerHolds
	batch      map[int64]*consumerHolds // the rows of the current batch that have a lane
}

type consumerHolds struct {
	hold     time.Duration // see lanehold.PlanRetry
	planned  time.Time
	releaser lanehold.Releaser
	held     map[int64]bool // the rows of this action that may still be held
}

func (a *Admin) newRetryHolds() *retryHolds {
	return &retryHolds{admin: a, byConsumer: map[string]*consumerHolds{}}
}

// prepare returns the holds for a batch.
func (r *retryHolds) prepare(ctx context.Context, ids []int64) (driver.Holds, error) {
	r.batch = map[int64]*consumerHolds{}
	query := statement(`select p.id, p.consumer from @inbox_parked as p where p.id {in-ids $1} {replan} and {filter p.lane <> {empty}}`, sqlstore.IDList(ids))
	found, err := sqlstore.Query(ctx, r.admin.read, query, func(p *driver.ParkedRecord) []any { return []any{&p.ID, &p.Consumer} })
	if err != nil {
		return nil, err
	}
	for _, c := range r.byConsumer {
		if c.hold == 0 {
			c.planned = time.Time{} // An instance may have started since the last batch.
		}
	}
	holds := driver.Holds{}
	for i := range found {
		c, err := r.of(ctx, found[i].Consumer)
		if err != nil {
			return nil, err
		}
		r.batch[found[i].ID] = c
		if c.hold > 0 {
			holds[c.hold] = append(holds[c.hold], found[i].ID)
		}
	}
	return holds, nil
}

func (r *retryHolds) of(ctx context.Context, consumer string) (c *consumerHolds, err error) {
	a := r.admin
	if c = r.byConsumer[consumer]; c == nil {
		c = &consumerHolds{releaser: lanehold.Releaser{Store: a.store.LaneHolds(), Consumer: consumer}, held: map[int64]bool{}}
		r.byConsumer[consumer] = c
	}
	if time.Since(c.planned) < planLifetime {
		return c, nil
	}
	c.planned = time.Now()
	c.hold, err = lanehold.PlanRetry(ctx, a.store.LaneHolds(), consumer, a.store.SingleWriter())
	return c, err
}

// committed follows the commit of a batch. It releases what is free already, and does not wait.
func (r *retryHolds) committed(ctx context.Context, retried []int64) {
	for _, id := range retried {
		if c := r.batch[id]; c != nil && c.hold > 0 {
			c.held[id] = true
		}
	}
	ctx, cancel := withinHalf(ctx, holdWait)
	defer cancel()
	r.release(ctx)
}

// release makes one round. If that fails, the rows are only late.
func (r *retryHolds) release(ctx context.Context) {
	for _, c := range r.byConsumer {
		if len(c.held) == 0 {
			continue
		}
		round, err := c.releaser.Release(ctx)
		if err != nil {
			continue
		}
		held := make(map[int64]bool, len(round.Held))
		for _, row := range round.Held {
			held[row.ID] = true
		}
		maps.DeleteFunc(c.held, func(id int64, _ bool) bool { return !held[id] })
	}
}

// await waits a little for the held rows, and leaves the caller half of its time.
func (r *retryHolds) await(ctx context.Context) {
	const soonest, latest = 5 * time.Millisecond, 100 * time.Millisecond
	ctx, cancel := withinHalf(ctx, holdWait)
	defer cancel()
	for try := 1; r.held() > 0 && retry.Sleep(ctx, retry.Step(try, soonest, latest)); try++ {
		r.release(ctx)
	}
}

// held returns BulkResult.Held.
func (r *retryHolds) held() (n int) {
	for _, c := range r.byConsumer {
		n += len(c.held)
	}
	return n
}

// withinHalf limits ctx to d, or to half of its remaining time.
func withinHalf(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		d = min(d, time.Until(deadline)/2)
	}
	return context.WithTimeout(ctx, d)
}
