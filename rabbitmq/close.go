package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

// finish closes the channel and reports its end. If graceful, it first sends the pending acks, and
// returns an error if that fails. Otherwise it returns cause.
func (c *channel) finish(cause error, graceful bool) error {
	ctx := c.src.life.Running
	lost := c.inflight.end()
	if errors.Is(cause, errConsumerTimeout) {
		c.inflight.requeueOpen()
	}
	close(c.stopSend)
	c.sender.Wait()
	var err error
	if graceful {
		select {
		case err = <-c.broken:
		default:
			err = c.flush()
		}
		if err == nil {
			err = c.awaitAcks(ctx)
		}
	}
	closed := c.closeChannel(ctx)
	if err == nil && graceful {
		err = closed
	}
	c.pumps.Wait()
	unsent := c.unsent + c.inflight.unsent()
	if err == nil && graceful && ctx.Err() != nil {
		err = ctx.Err()
	}
	if !graceful {
		err = cause
	}
	c.report(EndedEvent{Epoch: c.id, Lost: lost, Unsent: unsent, AckTimeout: isAckTimeout(cause), Err: cause})
	return err
}

// awaitAcks gives the broker time to apply the acks that were sent.
//
// The broker's quorum queue client (seen on 3.10) buffers acks while more than 32 are on their way
// to the queue, and drops them when the channel closes. The broker then redelivers acked messages.
// It does not confirm acks, but it responds to a channel's requests in order. So awaitAcks makes a
// request after the acks, and after a burst it waits for settleTime from the response.
func (c *channel) awaitAcks(ctx context.Context) error {
	burst := c.sent.recent()
	if c.tag != "" && !c.inflight.ordered {
		// A cancel also stops further deliveries, and goes through the queue's log behind the acks.
		// With ordered lanes the consumer must stay, see drain.
		if err := c.cancel(); err != nil {
			return err
		}
	} else if burst {
		if err := c.conn.call(ctx, func() error { return c.ch.Qos(c.prefetch, 0, false) }); err != nil {
			return fmt.Errorf("wait until the broker has read the acks: %w", err)
		}
	}
	if burst {
		retry.Sleep(ctx, settleTime)
	}
	return nil
}

// closeChannel closes the AMQP channel, and the broker requeues its unacked messages. A nil error
// confirms that the broker got the earlier acks.
func (c *channel) closeChannel(ctx context.Context) error {
	if err := c.conn.call(ctx, c.ch.Close); err != nil {
		return fmt.Errorf("close the channel: %w", err)
	}
	return nil
}

// burst records when the last acks were sent.
type burst struct {
	times [16]time.Time
	n     int
}

const (
	burstTime  = 500 * time.Millisecond
	settleTime = 300 * time.Millisecond
)

// note records that an ack or nack was sent.
func (b *burst) note() {
	b.times[b.n%len(b.times)] = time.Now()
	b.n++
}

// recent reports whether all recorded acks were sent within burstTime.
func (b *burst) recent() bool {
	return b.n >= len(b.times) && time.Since(b.times[b.n%len(b.times)]) <= burstTime
}
