package lanes

import (
	"math"
	"time"
)

// This file limits how many messages a process holds if it competes with other processes for the messages of one broker
// queue. A Queue with this limit is called paced. There is one rule for the process:
//
//	It holds as many runnable messages as it has finished in the last second, and at least a minimum for its workers.
//
// For a distant broker, the process also holds the work of a few round trips. Any further message would wait here while
// another process is idle, and each restart would raise its delivery count. Some messages cannot run now: those of a
// busy or delayed lane, retries, and those whose group has no worker left. They do not count, so that they never keep
// the workers idle.
//
// For example, four workers with a handler of 1 s hold the minimum of eight. With a handler of 10 ms, they hold up to 400.
//
// The type Queue is declared in lanes.go.

const (
	// paceTime is how much work a paced queue holds.
	paceTime = time.Second
	// paceTrips is for how many round trips to the broker a paced queue holds additional work. Each request asks for
	// half of the allowance, and the other half has to keep the workers busy until the response arrives. With fewer
	// than two trips, the rate could not grow.
	paceTrips = 3
)

// pace is the state of that rule.
type pace struct {
	least             int // 0: the queue is not paced
	leastRequest      int
	roundTrip         time.Duration
	finished, skipped recent

	sparing    bool      // see Queue.Spare
	lastFinish time.Time // when an item was last finished and not kept
}

// recent is a counter that decays exponentially. At a steady rate, it equals the number of events in paceTime.
type recent struct {
	count float64
	at    time.Time
}

func (r *recent) add(n int) {
	now := time.Now()
	r.count = r.count*math.Exp(-float64(now.Sub(r.at))/float64(paceTime)) + float64(n)
	r.at = now
}

func (r *recent) get() int {
	r.add(0)
	return int(r.count)
}

// allowance returns how many runnable items the rule lets the queue hold now.
func (p *pace) allowance() int {
	finished := p.finished.get()
	return max(p.least, finished+int(time.Duration(finished)*paceTrips*p.roundTrip/paceTime))
}

// Pace makes Room follow the rule from now on. least is the minimum of the rule, and must be positive. Whenever the
// rule allows a request, Room allows at least leastRequest items, within the queue's limits.
func (q *Queue[T]) Pace(least, leastRequest int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pace.least = least
	q.pace.leastRequest = leastRequest
}

// SetRoundTrip tells a paced queue how long a request takes if the broker has messages.
func (q *Queue[T]) SetRoundTrip(d time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pace.roundTrip = d
}

// Skipped counts n values that were received but not put into the queue, such as filtered messages. They need no
// worker, but later requests to the source are made larger to allow for more of them.
func (q *Queue[T]) Skipped(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pace.skipped.add(n)
}

// Wanted returns how many runnable items a paced queue would like to have, how many of the items that it holds cannot
// run now, and how many items fit into its limit of bytes.
func (q *Queue[T]) Wanted() (runnable, blocked, fitting int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	fitting = math.MaxInt
	if q.limits.Bytes > 0 && q.largest > 0 {
		fitting = int(max(q.limits.Bytes/q.largest, 1))
	}
	return q.pace.allowance() + q.pace.skipped.get(), q.held - q.taken - q.runnable(q.held), fitting
}

// runnable counts the new items that wait only for a worker. It may stop counting once it has reached most.
func (q *Queue[T]) runnable(most int) (n int) {
	for i := 0; i < len(q.ready) && n < most; i++ {
		if l := q.ready[i]; !l.items[0].due && q.groupHasRoom(l) {
			n += len(l.items)
		}
	}
	return n
}

// pacedRoom returns for how many items there is room under both the queue's limits and the rule, and whether that is
// enough for a request. Under the rule, half of the allowance has to be free, so that a request is not for a single
// item.
func (q *Queue[T]) pacedRoom() (room int, enough bool) {
	room, enough = q.room()
	if q.pace.least == 0 || !enough {
		return room, enough
	}
	if q.pace.sparing && q.isSlow() {
		free := q.freeWorkers()
		return min(room, free), free > 0
	}
	allowance := q.pace.allowance()
	if limitDecides := q.limits.Items > 0 && allowance >= q.limits.Items; limitDecides {
		return room, true
	}
	free := allowance - q.runnable(allowance)
	request := max(free+q.pace.skipped.get(), q.pace.leastRequest)
	return min(room, request), free >= max(min(allowance/2, largestRequest), 1)
}
