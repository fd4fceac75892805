// Package connbudget shares a database pool between all consumers, webhooks, requests and pipelines of a
// process, whichever store they use.
//
// A transaction takes a slot, which is the right to be open, before it takes its connection. owner.go decides who gets
// the next free slot. There is one slot less than the pool has connections, so that a handler can always get a second
// connection, unless the application has asked for more workers than that. Statements that run no handler take no
// slot: they hold the free connection only briefly. SQLite's write lock is a budget with one slot.
//
// The context says whose share a transaction uses, and whether its caller already has a connection,
// because a handler may call Process.
package connbudget

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/primitives"
)

var (
	// ErrFull is inbox.ErrPoolFull.
	ErrFull = errors.New("the connection pool is full")
	// ErrBusy is an ErrFull that says that other handlers have all slots. The caller keeps its place in
	// the queue if it tries again under the same context of With.
	ErrBusy = fmt.Errorf("%w: other handlers use all connections that transactions may take", ErrFull)
)

// Full returns an ErrFull that says that all size connections of a pool are in use. wait is the error that has ended
// the wait for one.
func Full(size int, wait error) error {
	return fmt.Errorf("%w: all %d connections are in use: %w", ErrFull, size, wait)
}

// Budget hands out the slots of one pool. Its methods may be called concurrently.
type Budget struct {
	mu      sync.Mutex
	size    int       // of the pool, or writerSize for SQLite's write lock
	waiting []*waiter // in the order of waiter.compare
	all     share
	// background counts the slots of consumers' workers. If the pool also serves requests, the workers leave one slot
	// to them. Otherwise a request would wait as long as a consumer's slowest handler.
	background share
	requests   bool       // the pool also serves requests
	writer     writerLoad // only for SQLite
	owners     []*owner   // the consumers and endpoints that share the slots
	regrant    bool       // a timer will call grant
}

// share counts the slots that a class of transactions uses.
type share struct {
	used  int
	asked int // the highest Use.Workers
}

// waiter is a transaction in the queue for a slot. Only in the queue for SQLite's write lock can it lack a user or a handler.
type waiter struct {
	user      *user // nil without With
	owner     *owner
	noHandler bool // see WithoutHandler
	ticket    uint64
	granted   chan struct{}
}

// compare orders the queue: transactions without a handler come first, and then the lowest ticket.
func (w *waiter) compare(other *waiter) int {
	switch {
	case w.noHandler == other.noHandler:
		return cmp.Compare(w.ticket, other.ticket)
	case w.noHandler:
		return -1
	}
	return 1
}

var (
	budgets primitives.WeakMap[Budget]
	tickets atomic.Uint64
)

// Of returns the budget of a pool.
func Of[Pool any](pool *Pool) *Budget { return budgets.Value(pool) }

// Expect announces a consumer or an endpoint before its first transaction, so that the others leave a slot free for it
// from now on.
func (b *Budget) Expect(use Use) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.requests = b.requests || !use.Background
	b.ownerFor(use).expected = true
}

// Enter waits for a slot of a pool with size connections; 0 means no limit. It waits for half of the time until ctx's
// deadline and then returns ErrBusy, so that the other half is left for the transaction.
//
// It does not wait in three cases: if ctx does not come from With, because the application then counts connections
// itself; under WithoutHandler; and inside a handler that has a slot, because that handler would wait for itself.
func (b *Budget) Enter(ctx context.Context, size int) (Slot, error) {
	u := userOf(ctx)
	switch {
	case size <= 0 || u == nil || u.inside(b):
		return Slot{}, nil
	case isWithoutHandler(ctx):
		return b.enterIfFree(ctx, u, size), nil
	}
	return b.enter(ctx, u, size, time.Time{})
}

// enterIfFree takes a slot if ctx comes from PreferSlot, a slot is free, and no transaction waits for one. Otherwise it
// returns the zero Slot.
func (b *Budget) enterIfFree(ctx context.Context, u *user, size int) Slot {
	taken, ok := ctx.Value(slotTakenKey{}).(func())
	if !ok {
		return Slot{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.arrive(u, size)
	if len(b.waiting) > 0 || !b.take(u, o) {
		return Slot{}
	}
	taken()
	return Slot{b, u, o, time.Now()}
}

// enter waits for a slot until the given time. If that is zero, it waits as long as Enter does.
func (b *Budget) enter(ctx context.Context, u *user, size int, until time.Time) (Slot, error) {
	o, w := b.join(u, size, isWithoutHandler(ctx))
	if w != nil {
		if err := b.await(ctx, w, until); err != nil {
			return Slot{}, err
		}
	}
	if u != nil {
		u.ticket.Store(0)
		u.holds.Store(b)
	}
	return Slot{b, u, o, time.Now()}, nil
}

// arrive updates the budget's limits for u, gives free slots to earlier waiters, and returns the owner of u. The caller
// holds b.mu.
func (b *Budget) arrive(u *user, size int) *owner {
	b.size = size
	if u != nil {
		b.all.asked = max(b.all.asked, u.use.Workers)
		b.requests = b.requests || !u.use.Background
		if u.use.Background {
			b.background.asked = max(b.background.asked, u.use.Workers)
		}
	}
	o := b.ownerOf(u)
	b.grant()
	return o
}

// join takes a slot if one is free, and then returns a nil waiter. Otherwise it adds a waiter to the queue and returns
// it.
func (b *Budget) join(u *user, size int, noHandler bool) (*owner, *waiter) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.arrive(u, size)
	if b.take(u, o) {
		return o, nil
	}
	w := &waiter{user: u, owner: o, noHandler: noHandler, ticket: tickets.Add(1), granted: make(chan struct{})}
	if u != nil && !u.ticket.CompareAndSwap(0, w.ticket) {
		w.ticket = u.ticket.Load()
	}
	i, _ := slices.BinarySearchFunc(b.waiting, w, (*waiter).compare)
	b.waiting = slices.Insert(b.waiting, i, w)
	return o, w
}

func (b *Budget) await(ctx context.Context, w *waiter, until time.Time) error {
	if deadline, ok := ctx.Deadline(); ok && until.IsZero() {
		until = deadline.Add(-time.Until(deadline) / 2)
	}
	var expired <-chan time.Time
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-w.granted:
		return nil
	case <-expired:
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.waiting, w)
	if i < 0 {
		return nil // It was granted meanwhile.
	}
	b.waiting = slices.Delete(b.waiting, i, i+1)
	return cmp.Or(ctx.Err(), ErrBusy)
}

// take takes a slot for the worker or request u, which belongs to o, and reports whether u may have one now. The caller holds b.mu.
//
// An unused slot may still be withheld for three reasons. Some slots stay free for consumers and endpoints that have none,
// unless the application has set the number of u's workers. Workers leave one slot to requests; see workers.go. And a slot
// that another consumer has just returned stays reserved for that consumer for a moment.
func (b *Budget) take(u *user, o *owner) bool {
	background := u != nil && u.use.Background
	slots := max(b.size-1, b.all.asked, 1)
	free := slots - b.all.used
	if u != nil && u.use.Workers == 0 {
		free -= b.leftToOthers(o.name, slots)
	}
	if background && b.requests {
		free = min(free, b.freeForWorker(u, o))
	}
	switch {
	// SQLite's lock has a rule of its own, which makes handlers pause so that other writers get a turn.
	case b.size == writerSize && !b.writer.take(b.all.used, u != nil), free <= 0:
		return false
	case free <= b.keptFrom(o): // All free slots are reserved. The waiters try again when the reservations end.
		b.grantLater()
		return false
	case background:
		b.background.used++
	}
	b.all.used++
	o.slots++
	o.keeps = false // The owner has used its reservation, if it had one.
	return true
}

// grant gives the free slots to those who wait. The caller holds b.mu.
func (b *Budget) grant() {
	for granted := true; granted && len(b.waiting) > 0; {
		granted = b.grantOne()
	}
}

func (b *Budget) grantOne() bool {
	for _, w := range b.candidates() {
		if b.take(w.user, w.owner) {
			close(w.granted)
			b.waiting = slices.DeleteFunc(b.waiting, func(other *waiter) bool { return other == w })
			return true
		}
	}
	return false
}

// Wanted reports whether a transaction waits for a slot.
func (b *Budget) Wanted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting) > 0
}

// Slot is the right to have a transaction open. The zero Slot is not counted.
type Slot struct {
	b     *Budget
	user  *user
	owner *owner
	since time.Time
}

// Leave returns the slot. Call it once, after the pool has the connection back.
func (s Slot) Leave() {
	b := s.b
	if b == nil {
		return
	}
	if s.user != nil {
		s.user.holds.Store(nil)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all.used--
	s.owner.leave(s.since)
	if s.user != nil && s.user.use.Background {
		b.background.used--
	}
	if b.size == writerSize {
		b.leaveWriter()
	}
	b.grant()
}
