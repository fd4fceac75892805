package rabbitmq

import (
	"context"
	"errors"

	"github.com/ackafter/ackafter/internal/adapter"
)

// publishCall is the state of one call of Publish.
type publishCall struct {
	pub   *Publisher
	items []*item

	noQueue bool // the broker has no queue for PublisherConfig.RoutingKey
}

// attempt sends the items that are left. Those of an outbox wait while a queue of their key is full.
func (c *publishCall) attempt(ctx context.Context, a adapter.Attempt) {
	if !a.FromOutbox {
		c.send(ctx, a)
		return
	}
	for waiting := a.Left; len(waiting) > 0; {
		a.Left, waiting = c.pub.full.admit(c.items, waiting)
		a.Results.Set(waiting, queueIsFull)
		if len(a.Left) == 0 {
			return
		}
		c.send(ctx, a)
		if allConfirmed := c.noteFullQueues(a); !allConfirmed {
			return
		}
	}
}

// queueIsFull is the result of an outbox's message that waits for room. A nacked one may be in its other queues, but
// fullQueues already limits the attempts, and finds a message that is itself the cause.
var queueIsFull = adapter.Result{Err: ErrRefused, OthersWork: true}

// noteFullQueues passes the results of a.Left to fullQueues.
func (c *publishCall) noteFullQueues(a adapter.Attempt) (allConfirmed bool) {
	allConfirmed = true
	var indexes []int
	var nacked []*item
	for _, n := range a.Left {
		result := a.Results[n]
		allConfirmed = allConfirmed && result.Status == adapter.Confirmed
		switch {
		case result.Status == adapter.Confirmed:
			c.pub.full.confirmed(c.items[n])
		case errors.Is(result.Err, ErrRefused):
			indexes = append(indexes, n)
			nacked = append(nacked, c.items[n])
		}
	}
	if len(nacked) > 0 && !c.pub.full.nacked(nacked) {
		a.Results.Set(indexes, queueIsFull)
	}
	return allConfirmed
}

// send sends a.Left. The broker does not say which message made it close a channel, so
// in that case send goes on until it has found the message.
func (c *publishCall) send(ctx context.Context, a adapter.Attempt) {
	a.Results.Set(a.Left, adapter.Result{})
	for {
		pc, err := c.pub.ensureChannel(ctx)
		if err != nil {
			for _, n := range a.Left {
				setFailure(&a.Results[n], err)
			}
			return
		}
		c.write(ctx, pc, a.Left)
		c.noQueue = false
		a.Left = c.await(pc, a)
		if c.noQueue && len(c.pub.dialer.addresses) > 1 {
			// This node may be cut off from the queue's, or belong to another broker. The next probe connects anew.
			_ = pc.shut(ctx)
		}
		if len(a.Left) == 0 || ctx.Err() != nil {
			return
		}
	}
}

// write hands items to the channel.
func (c *publishCall) write(ctx context.Context, pc *publishChannel, indexes []int) {
	for _, n := range indexes {
		it := c.items[n]
		it.done = make(chan error, 1)
		it.number = 0
		it.returned = nil
		it.answered = false
		it.answer = nil
		select {
		case pc.items <- it:
		case <-pc.dead:
			it.done <- pc.err
		case <-ctx.Done():
			it.done <- ctx.Err()
		}
	}
}

// await records the results of the items. It returns those to send again at once, because the broker has
// closed the channel for one of them.
func (c *publishCall) await(pc *publishChannel, a adapter.Attempt) (again []int) {
	mustWait := false
	for _, n := range a.Left {
		result := &a.Results[n]
		written, outcome := pc.await(c.items[n])
		if written {
			result.Status = adapter.Unsure // Even a nacked message can be in some of its queues.
		}
		_, refused := errors.AsType[*messageError](outcome)
		switch {
		case outcome == nil:
			*result = adapter.Result{Status: adapter.Confirmed}
		case a.FromOutbox && c.pub.cfg.RoutingKey != "" && errors.Is(outcome, ErrUnroutable): // Every message has that key.
			*result = adapter.Result{Err: adapter.NoDestination(outcome), Final: true}
			c.noQueue = true
		case refused, a.FromOutbox && errors.Is(outcome, ErrRefused):
			*result = adapter.Result{Status: adapter.Refused, Err: outcome}
		case blame(outcome) != nil:
			c.items[n].suspect = written
			result.Err = errClosedForMessage
			again = append(again, n)
		default:
			setFailure(result, explain(outcome, stepPublish))
			mustWait = true
		}
	}
	if mustWait {
		return nil // The others must not overtake that item.
	}
	return again
}

// errClosedForMessage replaces the broker's reason, which can quote another message's key.
var errClosedForMessage = errors.New("the broker closed the channel because of a message")

// setFailure records err, and leaves the status, which says whether the message may be stored.
func setFailure(result *adapter.Result, err error) {
	result.Err = err
	result.Final = isFinal(err)
}
