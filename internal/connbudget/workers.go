package connbudget

import (
	"slices"
	"time"
)

// This file limits consumers' workers on a pool that also serves requests. The workers leave one slot to the requests,
// so on a pool of four they have only two. A slot cannot be taken back from a handler that hangs, but keeping one of
// the two free at all times would halve the rate of a consumer that is the only one with work. So there are two rules:
//
//   - A consumer gets all of the workers' slots only while it alone is active.
//   - If another consumer then gets work, that one may use the requests' slot. The workers are over their limit
//     meanwhile, so the next slot that one of them returns belongs to the requests again.

// An owner is active after a transaction for activeFactor times as long as that has taken, within these limits. So a
// consumer whose handlers are slow or hang is expected back, and rarely gets to use the requests' slot.
const (
	activeFactor = 10
	minActive    = time.Second
	maxActive    = 10 * time.Minute
)

func (o *owner) isActive() bool { return time.Now().Before(o.activeUntil) }

// freeForWorker returns how many more slots the worker u, which belongs to o, may have. The caller holds b.mu.
func (b *Budget) freeForWorker(u *user, o *owner) int {
	limit := max(b.size-2, b.background.asked, 1)
	free := limit - b.background.used
	switch {
	case free == 1 && o.slots == b.background.used && o.slots > 0 && u.use.Workers == 0 && !b.worksAlone(o):
		return 0
	// With a limit of one, two busy consumers would use the requests' slot all the time. They take turns instead.
	case free == 0 && o.slots == 0 && limit > 1 && b.oneConsumerHas(limit):
		return 1
	}
	return free
}

// worksAlone reports whether o is the only consumer, or the only active one. The caller holds b.mu.
func (b *Budget) worksAlone(o *owner) bool {
	return !slices.ContainsFunc(b.owners, func(other *owner) bool {
		return other != o && other.background && (other.isActive() || !o.isActive())
	})
}

// oneConsumerHas reports whether the workers of one consumer have this many slots. The caller holds b.mu.
func (b *Budget) oneConsumerHas(slots int) bool {
	return slices.ContainsFunc(b.owners, func(o *owner) bool { return o.background && o.slots == slots })
}
