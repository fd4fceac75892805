package rabbitmq

import (
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// paceEvery is how often a paced source compares its prefetch count with the demand.
	paceEvery = 100 * time.Millisecond
	// A source has a surplus once it could hold surplusFactor times the demand for surplusTime, and messages wait in it.
	surplusFactor = 3
	surplusTime   = 2 * time.Second
	// quietTime without a delivery shows that the queue is empty. It outlasts a round trip to a distant broker.
	quietTime = 400 * time.Millisecond
	// longestFill limits how long the acks wait for a trickle of messages to fill the prefetch count.
	longestFill = 2 * time.Second
)

// surplus follows a channel that holds much more than its consumer wants. Only the supervisor's goroutine uses it.
type surplus struct {
	since  time.Time          // zero: there is none
	own    int                // see channel.ownConsumers; the number only falls from then on
	counts <-chan queueCounts // the open request for the number of the queue's consumers, or nil
}

// followPace replaces the AMQP consumer with one whose prefetch count suits the demand. The source stays subscribed.
func (c *channel) followPace(now time.Time) error {
	s := c.src
	d, ramping, paced := s.window.pace.read(now)
	if !paced {
		return nil
	}
	working := c.noteAcks(now)
	if !c.prefetching.Load() {
		return nil
	}
	u := c.usage()
	if isClearlyAbove(u.prefetch, d.Fitting) {
		return c.changeCount(d.Fitting, change{evenIfEmpty: true})
	}
	if count := grownCount(d, u, s.window.ageBound(), ramping); count > 0 {
		return c.changeCount(count, change{})
	}
	wanted := d.Runnable + d.Blocked
	holdsTooMuch := c.inflight.buffered() && u.capacity() >= surplusFactor*wanted
	switch confirmed, shared := c.confirmSurplus(now, holdsTooMuch, working); {
	case confirmed && shared && c.inflight.canRequeue():
		return c.changeCount(min(wanted, u.prefetch), change{evenIfEmpty: true, requeue: true})
	case confirmed && u.prefetch >= surplusFactor*wanted:
		// Nobody else could run the buffered messages, and a quorum queue would put them behind its backlog.
		return c.changeCount(wanted, change{})
	}
	return nil
}

// noteAcks reports whether an ack was sent since the last call. A paced consumer that acks is not idle, although it
// does not call Receive while it has enough work.
func (c *channel) noteAcks(now time.Time) (working bool) {
	s := c.src
	acks := s.counters.acks.Load()
	if acks == c.pacedAcks {
		return false
	}
	c.pacedAcks = acks
	s.mu.Lock()
	defer s.mu.Unlock()
	s.received = now
	return true
}

// confirmSurplus reports that the channel has held too much for surplusTime, and whether the queue has another consumer.
// It does not wait for the broker. working says that a handler has just finished. Without that, the consumer is paused
// or stuck, and the other processes probably are too.
func (c *channel) confirmSurplus(now time.Time, holdsTooMuch, working bool) (confirmed, shared bool) {
	switch s := &c.surplus; {
	case !holdsTooMuch:
		*s = surplus{}
	case s.counts != nil:
		select {
		case counts, known := <-s.counts:
			shared = counts.consumers > s.own
			*s = surplus{}
			return known, shared
		default:
		}
	case !working:
	case s.since.IsZero():
		s.since = now
		s.own = c.ownConsumers()
	case now.Sub(s.since) >= surplusTime:
		s.counts = c.src.askForCounts()
	}
	return false, false
}

// ownConsumers returns how many consumers the broker may count for this channel. A quorum queue counts a canceled one
// until its last message is acked. A classic queue does not, so another process can go unnoticed for that long.
func (c *channel) ownConsumers() int {
	own := map[int]bool{c.consumer: true}
	c.inflight.mu.Lock()
	defer c.inflight.mu.Unlock()
	for _, t := range c.inflight.tags.open() {
		if t.entry != nil {
			own[t.entry.consumer] = true
		}
	}
	return len(own)
}

// change has the options of changeCount.
type change struct {
	// evenIfEmpty changes the count although the queue cannot fill the current one. A message that is published at that
	// moment can cost a delivery.
	evenIfEmpty bool
	// requeue returns the buffered messages to the queue.
	requeue bool
}

// changeCount cancels the AMQP consumer and starts the next one at once. A quorum queue counts a delivery for the messages that are
// in transit at the cancel, and may reorder them. So the acks are held back until the old consumer can get no further message.
func (c *channel) changeCount(count int, how change) error {
	c.sending.Lock()
	defer c.sending.Unlock()
	if isFull := c.awaitFullWindow(); !isFull && !how.evenIfEmpty {
		return nil
	}
	if err := c.cancel(); err != nil {
		return err
	}
	if how.requeue { // The nacks are sent after the new consumer has started, so other processes get most of the messages.
		c.src.counters.returned.Add(int64(c.inflight.requeueBuffered()))
	}
	c.surplus = surplus{}
	c.src.window.pace.set(count)
	return c.startConsumer(false, c.inflight.ages(time.Now()))
}

// awaitFullWindow waits until the AMQP consumer has as many unacked messages as it may, and reports whether that has happened.
// The caller holds c.sending, so nothing is in transit then. It gives up if the queue seems to be empty.
func (c *channel) awaitFullWindow() bool {
	const poll = time.Millisecond
	start := time.Now()
	last := -1
	for arrived := start; time.Since(arrived) < quietTime && time.Since(start) < longestFill; {
		unacked := c.usage().current
		if unacked >= c.prefetch {
			return true
		}
		if unacked != last {
			last = unacked
			arrived = time.Now()
		}
		if !retry.Sleep(c.src.life.Open, poll) {
			break
		}
	}
	return false
}

// usage counts the entries for which no ack or nack has been sent.
func (c *channel) usage() usage {
	u := usage{prefetch: c.prefetch}
	count := func(tag uint64) {
		if tag > c.lastTag {
			u.current++
		} else {
			u.earlier++
		}
	}
	in := c.inflight
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, t := range in.tags.open() {
		if t.entry != nil {
			count(t.entry.tag)
		}
	}
	for _, pending := range slices.Concat(in.acks, in.nacks) {
		count(pending)
	}
	return u
}

// lastTag returns the tag of the last entry that has arrived.
func (in *inflight) lastTag() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.tags.last()
}

// mayBeSurplus is false for an entry that a quorum queue has delivered before, so that pacing costs a message at most
// one of its deliveries.
func (e *entry) mayBeSurplus() bool { return e.attempt <= 1 }

// canRequeue reports whether requeueBuffered would find an entry.
func (in *inflight) canRequeue() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.ContainsFunc(in.queue, (*entry).mayBeSurplus)
}

// requeueBuffered requeues the entries that wait for their first delivery, and returns their number.
func (in *inflight) requeueBuffered() (n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.queue = slices.DeleteFunc(in.queue, func(e *entry) bool {
		if !e.mayBeSurplus() {
			return false
		}
		in.queueReply(e, &in.nacks)
		n++
		return true
	})
	return n
}
