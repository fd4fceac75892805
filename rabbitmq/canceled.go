package rabbitmq

import (
	"context"
	"fmt"
)

// errConsumerTimeout is how RabbitMQ 4.3 and later end a quorum queue's consumer that holds a
// delivery for too long. Earlier versions close the channel.
var errConsumerTimeout = fmt.Errorf("%w: a delivery was not acked within the consumer timeout", errCanceled)

// timedOut reports whether the broker's basic.cancel was a consumer timeout. The frame gives
// no reason; the other cause is a queue that was deleted or is down.
func (e *epoch) timedOut(ctx context.Context) bool {
	if e.cfg.Stream != nil || e.ch.IsClosed() || e.ledger.stats().oldest.IsZero() {
		return false
	}
	return e.conn.call(ctx, func() error {
		_, err := e.ch.QueueDeclarePassive(e.queue, false, false, false, false, nil)
		return err
	}) == nil
}

// requeueOpen has every unsettled delivery of an ended ledger nacked. Closing the channel
// would return them too, but that counts towards their delivery limit, and basic.nack does not.
func (l *ledger) requeueOpen() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.tags.open() {
		if t.entry != nil {
			l.nacks = append(l.nacks, t.entry.tag)
		}
	}
}
