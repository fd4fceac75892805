package connbudget

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// This file shares the slots of a pool fairly. A slot is the right to have one transaction open. A part is a consumer,
// a webhook or a middleware, and is known by its name in Use.Owner.

const (
	// keepFor is how long a returned slot stays reserved for its consumer. It covers the gap between two of its
	// messages. If another consumer's slow handler took the slot in that gap, it would limit this consumer's rate.
	keepFor = 100 * time.Millisecond
	// usageHalfLife is how quickly past use stops counting.
	usageHalfLife = 2 * time.Second
	// forgetAfter is when an owner without slots may be removed.
	forgetAfter = time.Hour
)

// owner is the unit among which slots are shared: either the workers or the requests of one part. A free slot goes to
// the owner that has the fewest. Among equals it goes to the one that has held slots for the least time lately, so that
// the sharing is also fair with fewer slots than owners. Budget.mu guards the fields.
type owner struct {
	name       string
	background bool
	expected   bool // see Budget.Expect; it is never removed

	slots int
	left  time.Time // when it last returned one
	keeps bool      // that slot is reserved for it for keepFor
	usage float64   // the recent time for which it has held slots, in seconds, as of left

	activeUntil time.Time // see activeFactor
}

// ownerOf finds or adds the owner of u. The caller holds b.mu.
func (b *Budget) ownerOf(u *user) *owner {
	var use Use
	if u != nil && b.size != writerSize {
		use = u.use
	}
	return b.ownerFor(use)
}

func (b *Budget) ownerFor(use Use) *owner {
	for _, o := range b.owners {
		if o.name == use.Owner && o.background == use.Background {
			return o
		}
	}
	b.owners = slices.DeleteFunc(b.owners, func(o *owner) bool { return !o.expected && o.slots == 0 && time.Since(o.left) > forgetAfter })
	o := &owner{name: use.Owner, background: use.Background, left: time.Now()}
	b.owners = append(b.owners, o)
	return o
}

// leave returns a slot that was taken at the given time.
func (o *owner) leave(taken time.Time) {
	now := time.Now()
	o.usage = o.usageAt(now) + min(now.Sub(taken), usageHalfLife).Seconds()
	o.left = now
	if until := now.Add(min(max(activeFactor*now.Sub(taken), minActive), maxActive)); until.After(o.activeUntil) {
		o.activeUntil = until
	}
	o.keeps = o.background
	o.slots--
}

func (o *owner) usageAt(now time.Time) float64 {
	return o.usage * math.Exp2(-float64(now.Sub(o.left))/float64(usageHalfLife))
}

// leftToOthers returns how many slots the part named borrower has to leave free once it has a slot: one for each other
// part that has none, up to a quarter of all slots. They must stay free because it is not known in advance that a
// handler is slow, and its slot cannot be taken back. The caller holds b.mu.
func (b *Budget) leftToOthers(borrower string, slots int) (n int) {
	if b.size == writerSize || !b.hasSlot(borrower) {
		return 0
	}
	most := max(slots/4, 1)
	for i, o := range b.owners {
		// A webhook has two owners, for its requests and for its workers.
		isCounted := slices.ContainsFunc(b.owners[:i], func(earlier *owner) bool { return earlier.name == o.name })
		if !isCounted && !b.hasSlot(o.name) {
			if n++; n == most {
				break
			}
		}
	}
	return n
}

func (b *Budget) hasSlot(part string) bool {
	return slices.ContainsFunc(b.owners, func(o *owner) bool { return o.name == part && o.slots > 0 })
}

// keptFrom counts the free slots that borrower may not take, because they are still reserved (see keepFor) for owners
// with fewer slots. The caller holds b.mu.
func (b *Budget) keptFrom(borrower *owner) (n int) {
	for _, o := range b.owners {
		if o.keeps && o.slots < borrower.slots && time.Since(o.left) < keepFor {
			n++
		}
	}
	return n
}

// grantLater schedules a grant of the reserved slots, in case their owners do not take them again. The caller
// holds b.mu.
func (b *Budget) grantLater() {
	if b.regrant {
		return
	}
	b.regrant = true
	time.AfterFunc(keepFor, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.regrant = false
		b.grant()
	})
}

// candidates returns the waiters that may get the next slot, best first. The caller holds b.mu.
func (b *Budget) candidates() []*waiter {
	if b.size == writerSize { // Keep the queue's order: background jobs need SQLite's lock too, and cannot wait for long.
		return b.waiting
	}
	var firsts []*waiter // of each owner
	for _, w := range b.waiting {
		if !slices.ContainsFunc(firsts, func(first *waiter) bool { return first.owner == w.owner }) {
			firsts = append(firsts, w)
		}
	}
	now := time.Now()
	slices.SortStableFunc(firsts, func(x, y *waiter) int {
		return cmp.Or(cmp.Compare(x.owner.slots, y.owner.slots), cmp.Compare(x.owner.usageAt(now), y.owner.usageAt(now)))
	})
	return firsts
}
