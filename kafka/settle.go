package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// A partition settles its own deliveries.
var (
	_ broker.Settler         = (*partition)(nil)
	_ broker.RefusalObserver = (*partition)(nil)
)

// Ack implements broker.Settler. It sends nothing and ignores ctx. The next commit includes the offset,
// at the latest when the generation ends or the source closes.
func (p *partition) Ack(_ context.Context, d *broker.Delivery) error {
	r := d.Tag.(*record)
	if err := p.inflight.ack(r); err != nil {
		p.inflight.stale(r)
		return fmt.Errorf("kafka: ack %s: %w", d.Message.ID, err)
	}
	return nil
}

// Nack implements broker.Settler.
func (p *partition) Nack(_ context.Context, d *broker.Delivery, delay time.Duration) error {
	r := d.Tag.(*record)
	if err := p.inflight.nack(r, delay); err != nil {
		p.inflight.stale(r)
		return fmt.Errorf("kafka: nack %s: %w", d.Message.ID, err)
	}
	return nil
}

// Refused implements broker.RefusalObserver.
func (p *partition) Refused(d *broker.Delivery, err error) {
	if errors.Is(err, broker.ErrLost) {
		p.inflight.stale(d.Tag.(*record))
	}
}
