package sqs

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// inflight tracks messages from their receipt until SQS has confirmed their deletion or return. It
// does no I/O. Its methods may be called concurrently.
//
// Once a message is nacked or lost, no later one of its lane is delivered. When none of the lane is
// in progress any more, all of its messages return to SQS together, the last one first. SQS delivers
// nothing of a group that has a message in flight.
type inflight struct {
	settler  broker.Settler
	lease    time.Duration // VisibilityTimeout
	beat     time.Duration // Heartbeat; negative: none
	ackDelay time.Duration
	wake     func() // signals that take may return deliveries

	mu       sync.Mutex
	closing  bool              // new messages are returned at once
	complete bool              // the last poll has finished
	wanted   int               // the limit of the waiting Receive; 0: none is waiting
	active   time.Time         // when Receive last waited, or a message was last acked
	byID     map[string]*entry // each message's latest entry, until SQS has its ack or its return is queued
	waiting  []*entry          // buffered for Receive, in order of arrival
	lanes    map[string]*lane
	acks     []*entry // pending deletes, oldest first
	returns  []*returnBatch
	sending  int // requests in progress
	out      int
	next     uint64
	signal   chan struct{} // closed when there may be something to send
	returned int           // messages returned without being delivered
}

type entryState int

const (
	waiting entryState = iota // buffered for Receive
	out                       // delivered and not settled
	held                      // to be returned once no message of its lane is in progress
	acked                     // its delete is pending
	gone                      // no longer tracked
)

// entry is a message that was received.
type entry struct {
	message  *broker.Message
	id       string // MessageId
	lane     string
	attempt  int
	received time.Time // the lease expires at most 12 hours later

	// Guarded by inflight.mu.
	handle  string // the latest receipt handle
	state   entryState
	seq     uint64    // counts up in order of arrival
	until   time.Time // when its lease expires
	beatAt  time.Time // when its next heartbeat is due
	beating bool      // a heartbeat is in progress
	refused bool      // its ack or nack came too late
	beatErr error     // of the last heartbeat
	settled time.Time // when it was acked
	due     time.Time // when a returned message becomes visible
	tries   int       // failed deletes
	alone   bool      // its delete is no longer batched
	next    time.Time // when to retry its delete
	cancel  context.CancelFunc
}

func newInflight(settler broker.Settler, cfg *Config, wake func()) *inflight {
	return &inflight{
		active: time.Now(), settler: settler, lease: cfg.VisibilityTimeout, beat: cfg.Heartbeat, ackDelay: max(cfg.AckDelay, 0), wake: wake,
		byID: make(map[string]*entry), lanes: make(map[string]*lane), signal: make(chan struct{}),
	}
}

// wakeSenders wakes the senders.
func (in *inflight) wakeSenders() {
	close(in.signal)
	in.signal = make(chan struct{})
}

// add tracks received messages. A message that is already tracked gets the new receipt handle. If it was
// in progress, that delivery is lost.
func (in *inflight) add(entries []*entry, now time.Time) (lost []*entry) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, e := range entries {
		old := in.byID[e.id]
		switch {
		case old == nil:
		case old.state == acked:
			// The message is handled, and only its delete was late.
			old.handle = e.handle
			old.received = e.received
			continue
		case old.state == waiting || old.state == held:
			old.handle = e.handle
			old.received = e.received
			old.attempt = e.attempt
			in.leased(old, now)
			continue
		default:
			lost = append(lost, in.lose(old)...)
		}
		in.next++
		e.seq = in.next
		e.state = waiting
		in.leased(e, now)
		in.byID[e.id] = e
		ln := in.lanes[e.lane]
		behindHeld := ln != nil && len(ln.held) > 0
		if behindHeld || in.closing {
			in.hold(e, now)
			continue
		}
		in.waiting = append(in.waiting, e)
	}
	for _, e := range entries {
		in.release(e.lane) // This has no effect while the lane is in progress.
	}
	in.wake()
	return lost
}

// want records how many messages Receive is waiting for. Zero means that it is not waiting.
func (in *inflight) want(limit int, now time.Time) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.wanted = limit
	in.active = now
}

// demand returns how many messages to request for the waiting Receive. It is zero while maxUnsent
// deletes are pending.
func (in *inflight) demand() int {
	in.mu.Lock()
	defer in.mu.Unlock()
	if len(in.acks) >= maxUnsent {
		return 0
	}
	return max(in.wanted-len(in.waiting), 0)
}

// idle returns the time since Receive last waited or a message was acked. A consumer that acks is not paused, but has
// enough work for now.
func (in *inflight) idle(now time.Time) time.Duration {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.wanted > 0 {
		return 0
	}
	return now.Sub(in.active)
}

// take delivers up to limit entries. It also clears the demand, so that the poller does not request
// replacements for them.
func (in *inflight) take(limit int) []*broker.Delivery {
	in.mu.Lock()
	defer in.mu.Unlock()
	n := min(limit, len(in.waiting))
	if n == 0 || in.closing {
		return nil
	}
	in.wanted = 0
	deliveries := make([]*broker.Delivery, 0, n)
	for _, e := range in.waiting[:n] {
		ctx, cancel := context.WithCancel(context.Background())
		e.state = out
		e.cancel = cancel
		in.out++
		if e.lane != "" {
			ln := in.laneOf(e.lane)
			ln.out = append(ln.out, e)
		}
		d := broker.NewDelivery(ctx, e.message, e.lane, in.settler)
		d.Tag = e
		d.Attempt = e.attempt
		deliveries = append(deliveries, d)
	}
	in.waiting = slices.Delete(in.waiting, 0, n)
	return deliveries
}

// ack queues the delete of an entry.
func (in *inflight) ack(e *entry, now time.Time) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if err := in.settle(e, now); err != nil {
		return err
	}
	e.state = acked
	e.settled = now
	in.active = now
	in.acks = append(in.acks, e)
	in.release(e.lane)
	if n := len(in.acks); n <= maxBatch || n%maxBatch == 0 {
		in.wakeSenders() // Otherwise the senders already know when to wake up.
	}
	return nil
}

// nack returns an entry to SQS, with the buffered entries of its lane.
func (in *inflight) nack(e *entry, delay time.Duration, now time.Time) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if err := in.settle(e, now); err != nil {
		return err
	}
	in.hold(e, now.Add(delay))
	in.holdWaiting(e.lane, now)
	in.release(e.lane)
	return nil
}

// settle ends the delivery of e. It returns broker.ErrLost if the delivery was lost or its lease has
// expired.
func (in *inflight) settle(e *entry, now time.Time) error {
	if e.state != out || !now.Before(e.until) {
		e.refused = true
		return broker.ErrLost
	}
	in.removeOut(e)
	return nil
}

// forget stops tracking e.
func (in *inflight) forget(e *entry) {
	e.state = gone
	if in.byID[e.id] == e {
		delete(in.byID, e.id)
	}
}

// returnBuffered returns all buffered entries to SQS and reports their number.
func (in *inflight) returnBuffered(now time.Time) int {
	in.mu.Lock()
	defer in.mu.Unlock()
	n := len(in.waiting)
	in.returnWaiting(now)
	return n
}

func (in *inflight) returnWaiting(now time.Time) {
	all := in.waiting
	in.waiting = nil
	in.returned += len(all)
	for _, e := range all {
		in.hold(e, now)
	}
	for _, e := range all {
		in.release(e.lane)
	}
}

// close cancels all deliveries and returns every unsettled message to SQS, including those that arrive
// later.
func (in *inflight) close(now time.Time) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closing = true
	for _, e := range in.byID {
		if e.state == out {
			in.removeOut(e)
			e.cancel()
			in.hold(e, now)
		}
	}
	in.returnWaiting(now)
	for name := range in.lanes {
		in.release(name)
	}
	in.wakeSenders()
}

// end records that the last poll has finished.
func (in *inflight) end() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.complete = true
	in.wakeSenders()
}

// inflightStats is a snapshot of an inflight.
type inflightStats struct {
	waiting, out, unsent, returned int
	oldest                         time.Time
}

func (in *inflight) stats() inflightStats {
	in.mu.Lock()
	defer in.mu.Unlock()
	st := inflightStats{waiting: len(in.waiting), out: in.out, unsent: len(in.acks), returned: in.returned}
	for _, e := range in.byID {
		if e.state != acked && (st.oldest.IsZero() || e.received.Before(st.oldest)) {
			st.oldest = e.received
		}
	}
	return st
}
