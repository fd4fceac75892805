package sqs

import (
	"cmp"
	"slices"
	"time"
)

// lease is the data for one heartbeat.
type lease struct {
	*entry
	handle string
	lasts  time.Duration // the new visibility timeout
}

// leased records that a lease of e began at from.
func (in *inflight) leased(e *entry, from time.Time) {
	e.until = from.Add(in.lease)
	if end := e.received.Add(maxVisibility); e.until.After(end) {
		e.until = end
	}
	if in.beat > 0 {
		e.beatAt = from.Add(in.beat)
	}
}

// expire drops the entries whose leases have expired, and returns the lost deliveries.
func (in *inflight) expire(now time.Time) (lost []*entry) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, e := range in.byID {
		if e.state != acked && !now.Before(e.until) {
			lost = append(lost, in.drop(e)...)
		}
	}
	return lost
}

// drop removes an entry whose lease has expired, and returns the lost deliveries.
func (in *inflight) drop(e *entry) []*entry {
	switch e.state {
	case out:
		return in.lose(e)
	case waiting:
		in.waiting = slices.DeleteFunc(in.waiting, func(w *entry) bool { return w == e })
		in.forget(e)
		in.holdWaiting(e.lane, time.Time{}) // Later messages must not overtake it.
		in.release(e.lane)
	case held:
		ln := in.lanes[e.lane]
		ln.held = slices.DeleteFunc(ln.held, func(h *entry) bool { return h == e })
		in.forget(e)
	case acked, gone:
	}
	return nil
}

// dueHeartbeats returns the leases that need renewal. It does not return a lease again until heartbeatDone has been
// called for it.
func (in *inflight) dueHeartbeats(now time.Time) []lease {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.beat <= 0 {
		return nil
	}
	var due []lease
	for _, e := range in.byID {
		if e.state == acked || e.beating || now.Before(e.beatAt) {
			continue
		}
		lasts := min(in.lease, e.received.Add(maxVisibility).Sub(now)).Truncate(time.Second)
		if lasts < time.Second || !e.until.Before(e.received.Add(maxVisibility)) {
			continue // The lease has reached SQS's limit of 12 hours.
		}
		e.beating = true
		due = append(due, lease{e, e.handle, lasts})
	}
	slices.SortFunc(due, func(a, b lease) int { return cmp.Compare(a.seq, b.seq) })
	return due
}

// live removes the leases that no longer need renewal. A heartbeat must not hide a message that the
// source no longer holds.
func (in *inflight) live(due []lease) []lease {
	in.mu.Lock()
	defer in.mu.Unlock()
	before := len(due)
	due = slices.DeleteFunc(due, func(b lease) bool {
		if b.state != acked && b.state != gone {
			return false
		}
		b.beating = false
		return true
	})
	if len(due) < before {
		in.wakeSenders() // Returns wait for their heartbeats to end.
	}
	return due
}

// heartbeatErr returns the error of e's last heartbeat.
func (in *inflight) heartbeatErr(e *entry) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	return e.beatErr
}

// heartbeatDone records the result of a heartbeat that started at from. stale means that the lease had already
// expired.
func (in *inflight) heartbeatDone(b lease, from time.Time, err error, stale bool) (lost []*entry) {
	in.mu.Lock()
	defer in.mu.Unlock()
	b.beating = false
	switch {
	case b.handle != b.entry.handle:
	case b.refused && b.state == out: // Nobody will settle it again, so its lease must expire.
	case err == nil:
		b.until = from.Add(b.lasts)
		b.beatAt = from.Add(in.beat)
		b.beatErr = nil
	case stale:
		lost = in.drop(b.entry)
	default:
		b.beatAt = from.Add(in.beat / 4)
		b.beatErr = err
	}
	in.wakeSenders()
	return lost
}
