package inbox

import (
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/loop/txn"
	"github.com/ackafter/ackafter/internal/webhookfingerprint"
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
		accepted, err = webhookfingerprint.ReadOrPayload(m, c.cfg.Filter)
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

// dropPolicies returns the settings of c that drop a message without storing it.
func (c *Config) dropPolicies() (chosen txn.Policies) {
	if c.Filter != nil {
		chosen |= txn.Filter
	}
	if c.OnConflict == ConflictSkip {
		chosen |= txn.ConflictSkip
	}
	if c.OnOutsideWindow == OutsideWindowSkip {
		chosen |= txn.OutsideWindowSkip
	}
	return chosen
}

// drop returns the proof for a message that policy drops.
func (c *Consumer[Tx]) drop(t *task, policy txn.Policies) txn.Proof {
	return c.cfg.dropPolicies().Drop(t.message, policy)
}

// dropFiltered gives a filtered message its result, which needs no transaction.
func (c *Consumer[Tx]) dropFiltered(t *task) {
	t.start = time.Now()
	t.result = result{kind: resultDone, outcome: Filtered}
	t.proof = c.drop(t, txn.Filter)
}

// ackFiltered acks a filtered delivery without queueing it: it has no effect whose order could matter.
func (r *runner[Tx]) ackFiltered(t *task) {
	ctx, cancel := r.ackContext()
	defer cancel()
	r.consumer.dropFiltered(t)
	if r.ack(ctx, t) {
		r.consumer.observe(ctx, t)
	}
}
