package rabbitmq

import (
	"slices"
	"time"
)

// ageLimit is the age at which a message is requeued, or revoked if it was delivered. Zero: there is none.
func ageLimit(cfg *Config) time.Duration { return max(cfg.AckTimeout, 0) / 2 }

// checkAges returns messages to the broker before they reach its consumer timeout. replace means that the
// channel must be closed to return them.
//
// Each requeue counts towards a quorum queue's delivery limit. The broker would send the messages straight back to
// this consumer, so checkAges cancels it first. The method adjustConsumer then starts one with a smaller prefetch.
func (c *channel) checkAges(now time.Time) (replace bool, err error) {
	held := c.inflight.ages(now)
	if c.inflight.ordered {
		if held.oldest < c.inflight.limit {
			return false, nil
		}
		return c.drain(now)
	}
	returned := 0
	if held.overdue {
		if err := c.cancel(); err != nil {
			return false, err
		}
		if !c.src.demand(now).single { // Probes do not show what the handlers can finish.
			c.src.window.shrink(now, held.running)
		}
		returned = c.inflight.requeueOld(now)
	}
	c.src.recalled(c.inflight.recallOld(now), returned)
	return false, nil
}

// drain revokes all deliveries and waits for them. Closing the channel then requeues the unacked
// ones in order. The next channel has no consumer until Receive waits.
//
// The consumer stays until then. Canceling a single active consumer would activate another one,
// which would get later messages first. The prefetch stays too, because a quorum queue puts requeued
// messages behind those that were requeued earlier and not yet redelivered.
func (c *channel) drain(now time.Time) (replace bool, err error) {
	st := c.inflight.stats()
	c.src.recalled(st.out, st.waiting)
	drained := c.inflight.drain()
	t := time.NewTimer(st.oldest.Add(c.inflight.limit * 18 / 10).Sub(now))
	defer t.Stop()
	select {
	case <-drained:
	case <-t.C:
	case <-c.src.life.Open.Done():
		return false, nil
	case <-c.canceled:
		return false, errCanceled
	case err := <-c.broken:
		return false, err
	case refusal := <-c.closed:
		return false, channelError(refusal)
	}
	c.src.setPaused(c.src.demand(time.Now()).idle)
	return true, nil
}

// ages describes the unsettled entries of an open inflight.
type ages struct {
	running int           // revoked deliveries that are still unsettled, so a handler has them
	others  int           // all other entries
	oldest  time.Duration // the age of the oldest of the others
	overdue bool          // one that is not delivered has reached the limit
}

func (in *inflight) ages(now time.Time) ages {
	in.mu.Lock()
	defer in.mu.Unlock()
	var a ages
	if in.state != open {
		return a
	}
	for _, t := range in.tags.open() {
		switch e := t.entry; {
		case e == nil: // unknown or done
		case e.isOut && e.recalled():
			a.running++
		default:
			a.others++
			a.oldest = max(a.oldest, now.Sub(e.pushed))
			waitedTooLong := !e.isOut && in.isOld(e, now)
			a.overdue = a.overdue || waitedTooLong
		}
	}
	return a
}

func (in *inflight) isOld(e *entry, now time.Time) bool {
	return in.limit > 0 && now.Sub(e.pushed) >= in.limit
}

// requeueOld requeues the old entries that are not delivered, and returns their number.
func (in *inflight) requeueOld(now time.Time) (returned int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, t := range slices.Clone(in.tags.open()) {
		if e := t.entry; e != nil && !e.isOut && in.isOld(e, now) {
			in.drop(e)
			in.queueReply(e, &in.nacks)
			returned++
		}
	}
	return returned
}

// recallOld revokes the old deliveries, and returns their number.
func (in *inflight) recallOld(now time.Time) (recalled int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, t := range in.tags.open() {
		if e := t.entry; e != nil && e.isOut && in.isOld(e, now) && !e.recalled() {
			recalled++
		}
	}
	if recalled > 0 {
		// This revokes all deliveries. Young ones that are nacked are redelivered at once.
		close(in.recall)
		in.recall = make(chan struct{})
	}
	return recalled
}
