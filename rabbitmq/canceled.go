package rabbitmq

import "fmt"

// errConsumerTimeout is how RabbitMQ 4.3 and later end a quorum queue's consumer that holds a
// delivery for too long. Earlier versions close the channel.
var errConsumerTimeout = fmt.Errorf("%w: a delivery was not acked within the consumer timeout", errCanceled)

// timedOut reports whether the broker's basic.cancel was a consumer timeout. The frame gives
// no reason; the other cause is a queue that was deleted or is down.
func (c *channel) timedOut() bool {
	if c.src.cfg.Stream != nil || c.ch.IsClosed() || c.inflight.stats().oldest.IsZero() {
		return false
	}
	return c.conn.call(c.src.life.Running, func() error {
		_, err := c.ch.QueueDeclarePassive(c.src.queue, false, false, false, false, nil)
		return err
	}) == nil
}

// requeueOpen queues a nack for every unsettled delivery. Call it after end. Closing the
// channel would return them too, but that counts towards their delivery limit, and basic.nack
// does not.
func (in *inflight) requeueOpen() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, t := range in.tags.open() {
		if t.entry != nil {
			in.nacks = append(in.nacks, t.entry.tag)
		}
	}
}
