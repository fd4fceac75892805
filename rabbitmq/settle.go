package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
)

// A channel settles its own deliveries.
var (
	_ broker.Settler         = (*channel)(nil)
	_ broker.RefusalObserver = (*channel)(nil)
)

// Ack implements broker.Settler. It does not wait for the broker and ignores ctx. The source sends acks
// in the background, in batches where possible, and Source.Close waits for them. If the channel ends
// first or the broker loses the ack, the message is redelivered.
func (c *channel) Ack(_ context.Context, d *broker.Delivery) error {
	e := d.Tag.(*entry)
	if err := c.inflight.ack(e); err != nil {
		c.stale(e)
		return fmt.Errorf("rabbitmq: ack %s: %w", d.Message.ID, err)
	}
	c.src.window.acked(time.Now(), e.pushed)
	return nil
}

// Nack implements broker.Settler. The broker cannot delay a message, so the source holds it for the
// delay and delivers it again. It holds a message for at most half of Config.AckTimeout from its
// arrival.
func (c *channel) Nack(_ context.Context, d *broker.Delivery, delay time.Duration) error {
	e := d.Tag.(*entry)
	if err := c.inflight.nack(e, delay); err != nil {
		c.stale(e)
		return fmt.Errorf("rabbitmq: nack %s: %w", d.Message.ID, err)
	}
	return nil
}

// Refused implements broker.RefusalObserver.
func (c *channel) Refused(d *broker.Delivery, err error) {
	if errors.Is(err, broker.ErrLost) {
		c.stale(d.Tag.(*entry))
	}
}

// stale reports an ack or nack of a lost delivery.
func (c *channel) stale(e *entry) {
	c.src.counters.staleAcks.Add(1)
	event := StaleAckEvent{Epoch: c.id, ID: e.message.ID}
	c.src.log.Debug("rabbitmq: an ack came too late and was dropped", "epoch", c.id, "id", event.ID)
	adapter.Emit(c.src.cfg.Hooks, OnStaleAck.OnStaleAck, event)
}
