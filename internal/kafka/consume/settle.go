package consume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// A partition settles its own deliveries.
var (
	_ broker.Settler         = (*Partition)(nil)
	_ broker.RefusalObserver = (*Partition)(nil)
)

// Ack implements broker.Settler. It sends nothing and ignores ctx. The next commit includes the offset,
// at the latest when the generation ends or the source closes.
func (p *Partition) Ack(_ context.Context, d *broker.Delivery) error {
	r := d.Tag.(*Record)
	if err := p.inflight.ack(r); err != nil {
		p.inflight.stale(r)
		return fmt.Errorf("kafka: ack %s: %w", d.Message.ID, err)
	}
	return nil
}

// Nack implements broker.Settler.
func (p *Partition) Nack(_ context.Context, d *broker.Delivery, delay time.Duration) error {
	r := d.Tag.(*Record)
	if err := p.inflight.nack(r, delay); err != nil {
		p.inflight.stale(r)
		return fmt.Errorf("kafka: nack %s: %w", d.Message.ID, err)
	}
	return nil
}

// Refused implements broker.RefusalObserver.
func (p *Partition) Refused(d *broker.Delivery, err error) {
	if errors.Is(err, broker.ErrLost) {
		p.inflight.stale(d.Tag.(*Record))
	}
}
