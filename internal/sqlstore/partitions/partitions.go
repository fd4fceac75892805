// Package partitions remembers which source partitions a process has recorded, so
// that a store does it once for each.
package partitions

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

const (
	// maxText is how much of a source's name is stored.
	maxText = 1024
	// most is how many are remembered; with more, all are recorded anew.
	most = 10_000
)

// Partition is a source partition of a consumer, as it is stored.
type Partition struct{ Consumer, Source string }

// Of returns the partition of a claim, and whether its horizon has anything to say:
// the message has not been checked before it was parked, and its position or event time is known.
// Without a source, Source is empty.
func Of(c *driver.Claim) (p Partition, known bool) {
	fromParked := c.Parked.ID != 0 || c.OwnRow != 0
	checkedBefore := fromParked && !c.CheckHorizon
	hasNoPlace := !c.Position.Known && c.EventTime.IsZero()
	if checkedBefore || hasNoPlace {
		return Partition{}, false
	}
	return Partition{c.Consumer, column.Text(c.Source, maxText)}, true
}

// Set holds the partitions that have been recorded. The zero value is empty. All methods
// may be called concurrently.
type Set struct {
	mu   sync.RWMutex
	seen map[Partition]struct{}
}

// Missing returns the partitions of n claims that are not in the set, each once, in the
// order in which everybody records them. claim returns the i-th claim.
func (s *Set) Missing(n int, claim func(i int) *driver.Claim) []Partition {
	var missing []Partition
	var last *driver.Claim // that was looked at
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i := range n {
		c := claim(i)
		if last != nil && c.Source == last.Source && c.Consumer == last.Consumer {
			continue
		}
		p, known := Of(c)
		if !known || p.Source == "" {
			continue
		}
		last = c
		if _, ok := s.seen[p]; !ok && !slices.Contains(missing, p) {
			missing = append(missing, p)
		}
	}
	slices.SortFunc(missing, func(a, b Partition) int {
		return cmp.Or(cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(a.Source, b.Source))
	})
	return missing
}

// Add puts partitions into the set that were recorded.
func (s *Set) Add(recorded []Partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen == nil || len(s.seen)+len(recorded) > most {
		s.seen = make(map[Partition]struct{}, len(recorded))
	}
	for _, p := range recorded {
		s.seen[p] = struct{}{}
	}
}

// Retention returns how long the key of c is kept. For a message that is dated ahead, the
// window starts at its event time, so that no producer can move the horizon closer to the
// present than one window.
func Retention(c *driver.Claim) time.Duration {
	if c.Retention <= 0 || c.EventTime.IsZero() {
		return c.Retention
	}
	const longest = 200 * 365 * 24 * time.Hour // A purge extends it if need be.
	return c.Retention + max(min(time.Until(c.EventTime), longest-c.Retention), 0)
}
