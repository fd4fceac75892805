package inbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/internal/compat"
)

// errFiltered is the error of derive for a message that Config.Filter has rejected.
var errFiltered = errors.New("inbox: the filter rejects the message")

// applyFilter returns nil for a message that Config.Filter accepts, errFiltered, or an ErrFilter.
func (c *Consumer[Tx]) applyFilter(m *broker.Message) error {
	if c.cfg.Filter == nil {
		return nil
	}
	var accepted bool
	err := protect(func() (err error) {
		accepted, err = compat.ReadOrPayload(m, c.cfg.Filter)
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("inbox: %w: %w", ErrFilter, err)
	case !accepted:
		return errFiltered
	}
	return nil
}

// reportFiltered reports the outcome of a filtered message, which needs no transaction.
func (c *Consumer[Tx]) reportFiltered(ctx context.Context, t *task) Result {
	t.start = time.Now()
	t.result = result{kind: resultDone, outcome: Filtered}
	c.observe(ctx, t)
	return Result{Key: t.claim.Key, Outcome: Filtered}
}

// ackFiltered acks a filtered delivery without queueing it: it has no effect whose order could matter.
func (r *runner[Tx]) ackFiltered(t *task) {
	ctx, cancel := r.ackContext()
	defer cancel()
	r.ack(ctx, t)
	r.consumer.reportFiltered(ctx, t)
}
