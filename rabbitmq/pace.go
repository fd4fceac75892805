package rabbitmq

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/source/sourceflow"
)

const (
	// paceEvery is how often a paced source compares its prefetch with the demand.
	paceEvery = 100 * time.Millisecond
	// A demand that passes the prefetch within rampTime of the last change is still rising, so the next step is larger.
	rampTime = 500 * time.Millisecond
	// The source returns its buffered messages once its prefetch has been surplusFactor times the demand for surplusTime.
	surplusFactor = 3
	surplusTime   = 2 * time.Second
	// quietTime without a delivery shows that the queue is empty. It outlasts a round trip to a distant broker.
	quietTime = 400 * time.Millisecond
)

// pace is the prefetch count that follows a consumer's demand, see sourceflow.Demand. Its methods may be called concurrently.
//
// The broker applies a count only to a new AMQP consumer, and a quorum queue counts a delivery for what is in transit when the old
// one is canceled. So the source first holds its acks back until nothing is in transit, and the count changes in few, large steps.
// For fast handlers and four workers it goes from 8 to about 50 and then to its maximum. It does not fall while the queue is
// empty, but only when messages wait here that other processes could run.
type pace struct {
	most int

	mu      sync.Mutex
	demand  func() sourceflow.Demand // nil until a consumer paces itself
	count   int
	changed time.Time
	surplus time.Time // since when there is one; zero: there is none
}

// begin follows the caller of Receive, if that paces itself.
func (p *pace) begin(ctx context.Context) {
	demand := sourceflow.Compete(ctx)
	if demand == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand == nil {
		p.count = min(demand().Least, p.most)
		p.changed = time.Now()
	}
	p.demand = demand
}

// read returns the demand, with Fitting at most p.most. The caller holds p.mu.
func (p *pace) read() sourceflow.Demand {
	d := p.demand()
	d.Fitting = min(d.Fitting, p.most)
	return d
}

// limit returns the highest prefetch count that the demand allows.
func (p *pace) limit() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand == nil {
		return p.most
	}
	return p.count
}

// grow raises the count if the demand has passed it by a quarter, and reports whether it did.
func (p *pace) grow(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand == nil || p.count == p.most {
		return false
	}
	d := p.read()
	if !isClearlyAbove(d.Messages, p.count) {
		return false
	}
	next := d.Messages * 3 / 2
	if now.Sub(p.changed) < rampTime {
		next = d.Messages * 4
	}
	next = min(next, d.Fitting)
	if next < p.most && !isClearlyAbove(next, p.count) {
		return false
	}
	p.count = next
	p.changed = now
	return true
}

func isClearlyAbove(a, b int) bool { return a > b+b/4 }

// shrink lowers the count if the messages no longer fit the memory, or if there is a surplus. It reports the latter: the
// caller then returns the buffered messages. working says that a handler has finished lately. Without that, the
// consumer is paused or stuck, and the other processes probably are too.
func (p *pace) shrink(now time.Time, buffered, working bool) (hasSurplus bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand == nil {
		return false
	}
	d := p.read()
	if isClearlyAbove(p.count, d.Fitting) {
		p.count = d.Fitting
	}
	switch {
	case !buffered || p.count < surplusFactor*d.Messages:
		p.surplus = time.Time{}
	case p.surplus.IsZero() && working:
		p.surplus = now
	case working && now.Sub(p.surplus) >= surplusTime:
		p.surplus = time.Time{}
		p.count = d.Messages
		return true
	}
	return false
}

// fits reports whether the memory allows a new AMQP consumer, which gets a whole count besides the held messages.
func (p *pace) fits(held int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand == nil {
		return true
	}
	d := p.demand()
	return held <= max(d.Fitting-p.count, min(d.Least, d.Fitting)/2)
}

// undoGrowth takes a call of grow back. count is the one from before that call.
func (p *pace) undoGrowth(count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count = min(p.count, count)
}

// followPace changes the count and cancels the AMQP consumer, so that adjustConsumer starts the next one. A surplus goes back to the queue.
func (c *channel) followPace(now time.Time) error {
	s := c.src
	acks := s.counters.acks.Load()
	working := acks != c.pacedAcks
	c.pacedAcks = acks
	before := s.window.pace.limit()
	grew := s.window.pace.grow(now)
	hasSurplus := s.window.pace.shrink(now, c.inflight.buffered(), working)
	if mustCancel := hasSurplus || (c.prefetching.Load() && s.window.size() != c.prefetch); !mustCancel {
		return nil
	}
	c.sending.Lock()
	defer c.sending.Unlock()
	if isFull := c.awaitFullWindow(); grew && !isFull { // The queue is empty, so the count does not limit the rate.
		s.window.pace.undoGrowth(before)
		return nil
	}
	if err := c.cancel(); err != nil {
		return err
	}
	if hasSurplus {
		s.counters.returned.Add(int64(c.inflight.requeueBuffered()))
	}
	return nil
}

// awaitFullWindow waits until the AMQP consumer has as many unacked messages as it may, or until none has arrived for quietTime. It
// reports the former. The caller holds c.sending, so nothing is in transit then.
func (c *channel) awaitFullWindow() bool {
	const poll = time.Millisecond
	last := -1
	for arrived := time.Now(); c.tag != "" && time.Since(arrived) < quietTime; {
		unacked := c.inflight.unackedAfter(c.lastTag)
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

// lastTag returns the tag of the last entry that has arrived.
func (in *inflight) lastTag() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.tags.last()
}

// unackedAfter counts the entries after a tag for which no ack or nack has been sent.
func (in *inflight) unackedAfter(tag uint64) (n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, t := range in.tags.open() {
		if t.entry != nil && t.entry.tag > tag {
			n++
		}
	}
	for _, pending := range slices.Concat(in.acks, in.nacks) {
		if pending > tag {
			n++
		}
	}
	return n
}

// requeueBuffered requeues the entries that wait for their first delivery, and returns their number. It keeps those that a
// quorum queue has delivered before, so that pacing costs a message at most one of its deliveries.
func (in *inflight) requeueBuffered() (n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.queue = slices.DeleteFunc(in.queue, func(e *entry) bool {
		if e.attempt > 1 {
			return false
		}
		in.queueReply(e, &in.nacks)
		n++
		return true
	})
	return n
}

// bufferedBytes returns the size of the entries that wait for their first delivery.
func (s *Source) bufferedBytes() (total int64) {
	s.mu.Lock()
	c := s.current
	s.mu.Unlock()
	if c == nil {
		return 0
	}
	c.inflight.mu.Lock()
	defer c.inflight.mu.Unlock()
	for _, e := range c.inflight.queue {
		total += int64(e.message.Size())
	}
	return total
}
