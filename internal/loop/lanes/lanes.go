// Package lanes has the consumer's in-memory queue. It keeps received items until they are done, and hands them to
// workers. Each item belongs to a lane, and the items of one lane are worked on one at a time and in order.
package lanes

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Limits limit what a Queue holds, queued or taken. Zero: no limit.
type Limits struct {
	Items int
	Bytes int64

	// Least is how many items a Take may get even if that is more than its fair share. It is for items that are cheaper
	// to process together.
	Least int

	// PerGroup is how many workers may have items of one group at a time, see Queue.Group.
	PerGroup int
}

// Queue holds items in lanes. A lane is ready if it has items, no worker has taken any of them,
// and it is not delayed. All methods may be called concurrently.
type Queue[T any] struct {
	limits  Limits
	workers int
	end     func(T) context.Context

	// Apart, if set, reports whether one Take must not return both values. Set it before the first Take.
	// It must not call the queue.
	Apart func(a, b T) bool
	// Group, if set, names the group of a value, or returns "" for none. At most Limits.PerGroup workers have items of
	// one group. Apart must return true for values of different groups. Like Apart, Group must be set before the first
	// Take, and must not call the queue.
	Group func(T) string

	mu       sync.Mutex
	hasReady *sync.Cond // there are ready lanes, or closed changed
	hasRoom  *sync.Cond // there is room, or closed changed
	takers   int        // goroutines that wait in Take
	lanes    map[string]*lane[T]
	ready    []*lane[T] // in the order in which they became ready, but see setReady
	delayed  map[*lane[T]]struct{}
	working  map[string]int // Takes that are not finished, by group
	waiting  int            // items in ready lanes
	held     int
	taken    int // items that workers have
	bytes    int64
	first    *Item[T] // of all items, in the order in which they were put
	last     *Item[T]
	largest  int64 // the size of the largest recent item
	closed   bool
	pace     pace
}

type lane[T any] struct {
	name  string
	items []*Item[T]  // not taken
	takes int         // unfinished Takes; two while a worker passes from one item to the next
	timer *time.Timer // set while the lane waits out a delay
	watch func() bool // stops watching the first item's context; set while timer is set

	readyAt time.Time // when it last became ready; only a queue under Spare sets it
	stalled time.Time // when it was first delayed since it last finished an item
	full    bool      // Item.Full of the last delay

	single [1]*Item[T] // backs items, since most lanes never have more than one
}

// Item is a value in the queue. A worker sets its other fields before it calls Finish.
type Item[T any] struct {
	Value T

	// Keep puts the item back at the front of its lane.
	Keep bool
	// Delay is how long its lane waits before the item is handed out again.
	Delay time.Duration
	// Alone makes the next Take return a kept item by itself.
	Alone bool
	// Front puts the lane of a kept item ahead of the other ready lanes.
	Front bool
	// Full says that the delay is for a limit outside of the queue, see Stalled.
	Full bool
	// Unresolved says that the work on a kept item may still go on elsewhere, as after a COMMIT without a response.
	// Queue.Taken then still lists the item.
	Unresolved bool

	due   bool // it has waited elsewhere, or for a delay
	lane  *lane[T]
	size  int64
	group string // the result of Queue.Group at Take, which may differ at Finish

	since      time.Time
	taken      time.Time // when a worker took it; zero unless Queue.Taken lists it
	prev, next *Item[T]
}

// New returns an empty queue for a number of workers. end returns a context for an item; when
// that context is canceled, the item's delay ends.
func New[T any](workers int, limits Limits, end func(T) context.Context) *Queue[T] {
	q := &Queue[T]{limits: limits, workers: max(workers, 1), end: end,
		lanes: map[string]*lane[T]{}, delayed: map[*lane[T]]struct{}{}, working: map[string]int{}}
	q.hasReady = sync.NewCond(&q.mu)
	q.hasRoom = sync.NewCond(&q.mu)
	return q
}

// Incoming is a value to put into a lane. A value with an empty Lane gets a lane of its own.
type Incoming[T any] struct {
	Lane  string
	Value T
	Size  int
	// Due says that the value has already waited elsewhere, as a retry has. Its lane does not go to the back of the
	// queue, but alternates with the other lanes.
	Due bool
	// First puts a new lane ahead of all others.
	First bool
}

// PutAll appends values to their lanes atomically. It never blocks and ignores the limits, so
// callers ask Room first. After Close it returns false and takes nothing.
func (q *Queue[T]) PutAll(in []Incoming[T]) bool {
	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	for i := range in {
		q.put(&in[i], now)
	}
	q.signal()
	return true
}

// put appends one value to its lane, and makes the lane ready if it is new. The caller holds q.mu.
func (q *Queue[T]) put(in *Incoming[T], now time.Time) {
	l := q.lanes[in.Lane]
	if l == nil || in.Lane == "" {
		l = &lane[T]{name: in.Lane}
		l.items = l.single[:0]
		if in.Lane != "" {
			q.lanes[in.Lane] = l
		}
	}
	it := &Item[T]{Value: in.Value, lane: l, size: int64(in.Size), since: now, due: in.Due}
	l.items = append(l.items, it)
	q.hold(it)
	q.largest = max(q.largest-q.largest/64, it.size) // Decay, so that one huge item does not count for ever.
	switch {
	// The lane becomes ready when its worker has finished or its delay has ended.
	case l.takes > 0, l.timer != nil:
	case len(l.items) == 1 && in.First:
		q.waiting++
		q.ready = slices.Insert(q.ready, 0, l)
	case len(l.items) == 1:
		q.setReady(l)
	default:
		q.waiting++
	}
}

// Room waits until there is room and returns for how many items. It returns false if ctx is canceled or
// the queue is closed. While all workers are busy it waits for room for several items, so that
// the receiver does not wake for each one.
func (q *Queue[T]) Room(ctx context.Context) (int, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for {
		if ctx.Err() != nil || q.closed {
			return 0, false
		}
		room, enough := q.pacedRoom()
		if enough {
			return room, true
		}
		q.wait(ctx, q.hasRoom)
	}
}

// Free returns for how many items and bytes there is room now. bytes is zero if they have no limit.
func (q *Queue[T]) Free() (items int, bytes int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	items, _ = q.room()
	return max(items, 0), max(q.limits.Bytes-q.bytes, 0)
}

// largestRequest is the most room that Room waits for.
const largestRequest = 64

// room returns for how many items there is room, and whether that is enough to be worth a request to the source.
func (q *Queue[T]) room() (room int, enough bool) {
	const unbounded = 1 << 20
	const share = 8
	room = unbounded
	want := largestRequest
	if q.limits.Items > 0 {
		room = q.limits.Items - q.held
		want = min(want, q.limits.Items/share)
	}
	if q.limits.Bytes > 0 {
		room = min(room, q.roomByBytes())
		want = int(min(int64(want), q.limits.Bytes/max(q.largest, 1)/share))
	}
	// Normally an eighth of the limits has to be free. But room for one item is enough if a worker is idle, or if no
	// size is known yet.
	if q.takers > 0 || q.largest == 0 {
		want = 1
	}
	return room, room >= max(want, 1)
}

// signal wakes the callers of Take and Room that can continue.
func (q *Queue[T]) signal() {
	if len(q.ready) > 0 {
		q.hasReady.Broadcast()
	}
	q.signalRoom()
}

func (q *Queue[T]) signalRoom() {
	if _, enough := q.pacedRoom(); enough {
		q.hasRoom.Broadcast()
	}
}

// wait waits for a signal on c, or until ctx is canceled.
func (q *Queue[T]) wait(ctx context.Context, c *sync.Cond) {
	stop := context.AfterFunc(ctx, q.broadcast)
	c.Wait()
	stop()
}

// roomByBytes returns how many more items fit if each is as large as the largest recent one. It
// is at least 1 while any bytes are left.
func (q *Queue[T]) roomByBytes() int {
	left := q.limits.Bytes - q.bytes
	switch {
	case left <= 0:
		return 0
	case q.largest == 0:
		return 1 // Nothing is known yet.
	}
	return int(max(left/q.largest, 1))
}

// Finish frees the lanes of taken items. It puts the items with Keep back at the front of their
// lanes and drops the others. It needs all items of a Take at once, in their order.
func (q *Queue[T]) Finish(items []*Item[T]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(items) > 0 {
		q.countWorker(items[0], -1)
	}
	// The items of a lane are adjacent, and are finished together. front collects the lanes that go ahead of all
	// others.
	var front []*lane[T]
	for len(items) > 0 {
		l := items[0].lane
		n := 1
		for n < len(items) && items[n].lane == l {
			n++
		}
		first := slices.ContainsFunc(items[:n], func(it *Item[T]) bool { return it.Front })
		q.finishLane(l, items[:n])
		if first {
			if i := slices.Index(q.ready, l); i >= 0 {
				front = append(front, l)
				q.ready = slices.Delete(q.ready, i, i+1)
			}
		}
		items = items[n:]
	}
	q.ready = slices.Insert(q.ready, 0, front...)
	q.signal()
}

// finishLane does the work of Finish for the items of one lane. It then makes the lane ready, or starts the delay of
// the first kept item.
func (q *Queue[T]) finishLane(l *lane[T], items []*Item[T]) {
	var kept []*Item[T]
	for _, it := range items {
		if it.Keep && !q.closed {
			kept = append(kept, it)
			if !it.Unresolved {
				it.taken = time.Time{}
			}
			continue
		}
		q.release(it)
		l.stalled = time.Time{}
	}
	l.takes--
	q.taken -= len(items)
	if q.pace.least > 0 {
		q.pace.finished.add(len(items) - len(kept))
		if len(kept) < len(items) {
			q.pace.lastFinish = time.Now()
		}
	}
	if len(kept) > 0 {
		l.items = append(kept, l.items...)
	}
	if q.closed {
		return
	}
	delay := time.Duration(0)
	for i, it := range kept {
		if i == 0 {
			delay = it.Delay
			l.full = it.Full
		}
		it.Keep = false
		it.Front = false
		it.Full = false
		it.Delay = 0
	}
	if l.takes > 0 {
		return
	}
	if delay <= 0 {
		q.setReady(l)
		return
	}
	kept[0].due = true
	if l.stalled.IsZero() {
		l.stalled = time.Now()
	}
	// The delay ends with the timer, or when the item's context is canceled. Both callbacks check that the delay is
	// still the same one.
	var timer *time.Timer
	timer = time.AfterFunc(delay, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if l.timer == timer {
			q.wake(l)
		}
	})
	l.timer = timer
	q.delayed[l] = struct{}{}
	l.watch = context.AfterFunc(q.end(kept[0].Value), func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if l.timer == timer {
			q.wake(l)
		}
	})
}

// wake ends a lane's delay.
func (q *Queue[T]) wake(l *lane[T]) {
	l.stopWaiting()
	delete(q.delayed, l)
	if !q.closed {
		q.setReady(l)
		q.signal()
	}
}

func (l *lane[T]) stopWaiting() {
	l.timer.Stop()
	l.watch()
	l.timer = nil
	l.watch = nil
}

// setReady makes a free lane ready, or deletes it when it is empty.
func (q *Queue[T]) setReady(l *lane[T]) {
	if len(l.items) == 0 {
		if l.name != "" {
			delete(q.lanes, l.name)
		}
		return
	}
	if q.pace.sparing {
		l.readyAt = time.Now()
	}
	q.waiting += len(l.items)
	q.ready = slices.Insert(q.ready, min(q.placeFor(l), len(q.ready)), l)
}

// placeFor returns the index in q.ready at which to insert l. Lanes whose first item is due alternate with the other
// lanes, starting from the front, so that neither kind starves.
func (q *Queue[T]) placeFor(l *lane[T]) int {
	isDue := func(i int) bool { return q.ready[i].items[0].due }
	// An ordinary lane goes to the back, but passes all due lanes there except the first.
	if !l.items[0].due {
		i := len(q.ready)
		for i > 0 && isDue(i-1) {
			i--
		}
		return i + 1
	}
	// A due lane goes between the first two adjacent lanes that are not due, or else to the back.
	i := 1
	for i < len(q.ready) && (isDue(i-1) || isDue(i)) {
		i++
	}
	return i
}

// Remove removes and returns the matching items that are not taken, in lane order. match must not
// call the queue.
func (q *Queue[T]) Remove(match func(T) bool) []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	var removed []T
	remove := func(l *lane[T]) {
		l.items = slices.DeleteFunc(l.items, func(it *Item[T]) bool {
			if !match(it.Value) {
				return false
			}
			removed = append(removed, it.Value)
			q.release(it)
			return true
		})
	}
	ready := q.ready
	q.ready = nil
	q.waiting = 0
	for _, l := range ready {
		remove(l)
		q.setReady(l)
	}
	for l := range q.delayed {
		head := l.items[0]
		remove(l)
		if len(l.items) == 0 || l.items[0] != head {
			q.wake(l) // The delay was for an item that is gone.
		}
	}
	for _, l := range q.lanes {
		if l.takes > 0 {
			remove(l)
		}
	}
	q.signal()
	return removed
}

// Close ends the queue and returns the items that are not taken. Take and Room
// return from then on, and Finish keeps nothing. A second Close returns nil.
func (q *Queue[T]) Close() []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return nil
	}
	q.closed = true
	var rest []T
	collect := func(l *lane[T]) {
		for _, it := range l.items {
			rest = append(rest, it.Value)
			q.release(it)
		}
		l.items = nil
	}
	for l := range q.delayed {
		l.stopWaiting()
		collect(l)
	}
	for _, l := range q.ready {
		collect(l)
	}
	for _, l := range q.lanes {
		collect(l)
	}
	q.ready = nil
	q.waiting = 0
	clear(q.lanes)
	clear(q.delayed)
	q.hasReady.Broadcast()
	q.hasRoom.Broadcast()
	return rest
}

// Held returns how many items and bytes the queue holds, taken ones included.
func (q *Queue[T]) Held() (int, int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.held, q.bytes
}

// Oldest returns when the oldest item was put, of all that the queue holds, taken
// ones included; false when it holds none.
func (q *Queue[T]) Oldest() (time.Time, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.first == nil {
		return time.Time{}, false
	}
	return q.first.since, true
}

// hold adds a new item to the counts, and to the list of all items.
func (q *Queue[T]) hold(it *Item[T]) {
	q.held++
	q.bytes += it.size
	it.prev = q.last
	if q.last == nil {
		q.first = it
	} else {
		q.last.next = it
	}
	q.last = it
}

// release forgets an item that is gone.
func (q *Queue[T]) release(it *Item[T]) {
	q.held--
	q.bytes -= it.size
	if it.prev == nil {
		q.first = it.next
	} else {
		it.prev.next = it.next
	}
	if it.next == nil {
		q.last = it.prev
	} else {
		it.next.prev = it.prev
	}
	it.prev = nil
	it.next = nil
}

func (q *Queue[T]) broadcast() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.hasReady.Broadcast()
	q.hasRoom.Broadcast()
}
