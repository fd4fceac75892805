package inboxadmin

import (
	"context"
	"errors"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// withRetryWait limits a wait of a retry for running handlers, and leaves the caller half of its time. After
// that, the rows become due by laneBarrier.hold.
func withRetryWait(ctx context.Context) (context.Context, context.CancelFunc) {
	wait := 10 * time.Second
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	return context.WithTimeout(ctx, wait)
}

// retryBarriers keeps retried dead letters from running beside live messages of their lanes. It lasts for one action, and
// has nil for a consumer that gets no barrier.
type retryBarriers struct {
	admin      *Admin
	byConsumer map[string]*laneBarrier
	rows       map[int64]*laneBarrier // of the current batch
}

// prepare finds the rows of a batch that need a barrier.
func (r *retryBarriers) prepare(ctx context.Context, ids []int64) error {
	r.rows = map[int64]*laneBarrier{}
	query := statement(`select p.id, p.consumer from @inbox_parked as p where p.id {in-ids $1} {replan} and {filter p.state = 'dead' and p.lane <> {empty}}`, sqlstore.IDList(ids))
	found, err := sqlstore.Query(ctx, r.admin.read, query, func(p *driver.ParkedRecord) []any { return []any{&p.ID, &p.Consumer} })
	if err != nil {
		return err
	}
	for i := range found {
		row := &found[i]
		barrier, known := r.byConsumer[row.Consumer]
		if !known {
			if barrier, err = r.admin.retryBarrier(ctx, row.Consumer); err != nil {
				return err
			}
			r.byConsumer[row.Consumer] = barrier
		}
		if barrier != nil {
			r.rows[row.ID] = barrier
		}
	}
	return nil
}

func (a *Admin) newRetryBarriers() *retryBarriers {
	return &retryBarriers{admin: a, byConsumer: map[string]*laneBarrier{}}
}

// retryBarrier returns nil if the consumer needs none. It also does if this role cannot see the running handlers: every retry would
// then block its lane for the whole hold.
func (a *Admin) retryBarrier(ctx context.Context, consumer string) (*laneBarrier, error) {
	running, err := a.runningConsumer(ctx, consumer)
	if err != nil && !isUnavailable(err) {
		return nil, err
	}
	isSerial := a.can.SingleWriter() && !running.leases
	if running.longest == 0 || running.unordered || running.deadBlocks || isSerial {
		return nil, nil
	}
	barrier := &laneBarrier{admin: a, consumer: consumer, hold: running.longest, leases: running.leases}
	ctx, cancel := withRetryWait(ctx)
	defer cancel()
	if _, err := barrier.writers(ctx); errors.Is(err, errors.ErrUnsupported) {
		return nil, nil
	}
	return barrier, nil
}

// hold returns the statements that follow the retry of these rows in its transaction.
func (r *retryBarriers) hold(retried []int64) (holds []sqlstore.Statement) {
	for barrier, ids := range r.split(retried) {
		holds = append(holds, barrier.holdRows(ids))
	}
	return holds
}

// release follows the commit. If it fails, the rows are only late.
func (r *retryBarriers) release(ctx context.Context, retried []int64) {
	ctx, cancel := withRetryWait(ctx)
	defer cancel()
	for barrier, ids := range r.split(retried) {
		_ = barrier.release(ctx, ids)
	}
}

func (r *retryBarriers) split(ids []int64) map[*laneBarrier][]int64 {
	byBarrier := map[*laneBarrier][]int64{}
	for _, id := range ids {
		if barrier := r.rows[id]; barrier != nil {
			byBarrier[barrier] = append(byBarrier[barrier], id)
		}
	}
	return byBarrier
}
