package lanes

import (
	"slices"
	"time"
)

// This file makes pacing (see pace.go) stricter, for a source from which items can be fetched, and to which they can be
// returned, at little cost. No item then waits long for a worker of this process.
//
// The type Queue is declared in lanes.go.

const (
	// slowAfter is how long an item takes before it counts as slow. A queue that has finished nothing for as long is
	// stalled.
	slowAfter = paceTime / 2
	// longestWait is how long an item may wait for a worker in a queue that is not stalled. The rule of pacing leads to
	// shorter waits, unless the items have become slower.
	longestWait = 3 * paceTime
)

// Spare is like Pace. In addition, while items are slow, Room allows only as many as there are free workers.
func (q *Queue[T]) Spare(least int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pace.least = least
	q.pace.sparing = true
}

func (q *Queue[T]) isStalled() bool { return time.Since(q.pace.lastFinish) >= slowAfter }

// isSlow reports whether the queue is stalled, or its workers finish less than one item each in paceTime.
func (q *Queue[T]) isSlow() bool { return q.isStalled() || q.pace.finished.get() < q.workers }

// freeWorkers returns how many more items could start at once. If no worker has an item, one counts as free even if none
// waits in Take, because the workers may be waiting for a pause that only a new item can end.
func (q *Queue[T]) freeWorkers() int {
	free := q.takers
	if q.taken == 0 {
		free = max(free, 1)
	}
	return free - q.runnable(free)
}

// RemoveWaiting removes and returns the lanes that have waited too long while every worker was busy. It removes a lane
// only as a whole, if match accepts each of its items, and matchLane its first item and their number. These functions
// must not call the queue.
func (q *Queue[T]) RemoveWaiting(match func(T) bool, matchLane func(first T, n int) bool) (removed []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.takers > 0 || q.taken == 0 {
		return nil
	}
	limit := longestWait
	if q.isStalled() {
		limit = slowAfter
	}
	q.ready = slices.DeleteFunc(q.ready, func(l *lane[T]) bool {
		hasWaited := time.Since(l.readyAt) >= limit
		if !hasWaited || slices.ContainsFunc(l.items, func(it *Item[T]) bool { return !match(it.Value) }) || !matchLane(l.items[0].Value, len(l.items)) {
			return false
		}
		for _, it := range l.items {
			removed = append(removed, it.Value)
			q.release(it)
		}
		q.waiting -= len(l.items)
		l.items = nil
		delete(q.lanes, l.name)
		return true
	})
	if len(removed) > 0 {
		q.pace.finished = recent{} // The earlier rate no longer applies.
	}
	return removed
}

// Slow returns the items that a worker has had for a while, and those that the queue has held for as long and that are
// not taken, if wasTried accepts them. wasTried must not call the queue.
func (q *Queue[T]) Slow(wasTried func(T) bool) (all []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	before := time.Now().Add(-slowAfter)
	for it := q.first; it != nil && it.since.Before(before); it = it.next {
		if isTaken := !it.taken.IsZero(); isTaken && it.taken.Before(before) || !isTaken && wasTried(it.Value) {
			all = append(all, it.Value)
		}
	}
	return all
}
