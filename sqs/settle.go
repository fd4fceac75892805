package sqs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
)

// settler settles the deliveries of a source.
type settler struct{ src *Source }

var (
	_ broker.Settler         = settler{}
	_ broker.RefusalObserver = settler{}
)

// Ack implements broker.Settler. It does not wait for SQS and ignores ctx. The source sends deletes in
// the background, up to ten per call, and Source.Close waits for them.
func (s settler) Ack(_ context.Context, d *broker.Delivery) error {
	if err := s.src.inflight.ack(d.Tag.(*entry), time.Now()); err != nil {
		s.stale(d)
		return fmt.Errorf("sqs: ack %s: %w", d.Message.ID, err)
	}
	return nil
}

// Nack implements broker.Settler. The message becomes visible after the delay, rounded up to whole
// seconds. On a FIFO queue, the buffered messages of its group return with it, once none of the group is
// in progress. The request is sent in the background. If it fails, SQS redelivers the message when its
// lease expires.
func (s settler) Nack(_ context.Context, d *broker.Delivery, delay time.Duration) error {
	if err := s.src.inflight.nack(d.Tag.(*entry), delay, time.Now()); err != nil {
		s.stale(d)
		return fmt.Errorf("sqs: nack %s: %w", d.Message.ID, err)
	}
	return nil
}

// Refused implements broker.RefusalObserver.
func (s settler) Refused(d *broker.Delivery, err error) {
	if errors.Is(err, broker.ErrLost) {
		s.stale(d)
	}
}

// stale reports an ack or nack that came too late.
func (s settler) stale(d *broker.Delivery) {
	s.src.counters.staleAcks.Add(1)
	s.src.log.Debug("sqs: an ack came too late and was dropped", "id", d.Message.ID)
	adapter.Emit(s.src.cfg.Hooks, OnStaleAck.OnStaleAck, StaleAckEvent{ID: d.Message.ID})
}
