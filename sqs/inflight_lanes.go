package sqs

import (
	"cmp"
	"slices"
	"time"
)

// lane is a message group with entries that are delivered or held.
type lane struct {
	out  []*entry
	held []*entry // in order of arrival
}

func (in *inflight) laneOf(name string) *lane {
	ln := in.lanes[name]
	if ln == nil {
		ln = &lane{}
		in.lanes[name] = ln
	}
	return ln
}

// removeOut removes e from the delivered entries.
func (in *inflight) removeOut(e *entry) {
	in.out--
	if ln := in.lanes[e.lane]; ln != nil {
		ln.out = slices.DeleteFunc(ln.out, func(o *entry) bool { return o == e })
	}
}

// hold schedules e to return to SQS once none of its lane is in progress. e must not be in any list.
func (in *inflight) hold(e *entry, due time.Time) {
	e.state = held
	e.due = due
	if e.lane == "" {
		in.queueReturn([]*entry{e})
		return
	}
	ln := in.laneOf(e.lane)
	i, _ := slices.BinarySearchFunc(ln.held, e.seq, func(h *entry, seq uint64) int { return cmp.Compare(h.seq, seq) })
	ln.held = slices.Insert(ln.held, i, e)
}

// holdWaiting holds the buffered entries of a lane.
func (in *inflight) holdWaiting(name string, now time.Time) {
	if name == "" {
		return
	}
	in.waiting = slices.DeleteFunc(in.waiting, func(e *entry) bool {
		if e.lane != name {
			return false
		}
		in.returned++
		in.hold(e, now)
		return true
	})
}

// release returns a lane's held entries to SQS if none of the lane is in progress. They go in reverse
// order, and all wait until the latest one is due.
func (in *inflight) release(name string) {
	ln := in.lanes[name]
	if ln == nil || len(ln.out) > 0 {
		return
	}
	delete(in.lanes, name)
	if len(ln.held) == 0 {
		return
	}
	due := ln.held[0].due
	for _, e := range ln.held {
		if e.due.After(due) {
			due = e.due
		}
	}
	for _, e := range ln.held {
		e.due = due
	}
	slices.Reverse(ln.held)
	in.queueReturn(ln.held)
}

// lose cancels the delivery of e and the later deliveries of its lane, because SQS will redeliver e
// first. It returns the entries that were lost.
func (in *inflight) lose(e *entry) []*entry {
	lost := []*entry{e}
	if ln := in.lanes[e.lane]; ln != nil {
		for _, o := range slices.Clone(ln.out) {
			if o.seq > e.seq {
				in.removeOut(o)
				o.cancel()
				in.hold(o, time.Time{})
				lost = append(lost, o)
			}
		}
	}
	in.removeOut(e)
	in.forget(e)
	e.cancel()
	in.holdWaiting(e.lane, time.Time{})
	in.release(e.lane)
	return lost
}
