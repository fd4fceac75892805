package consume

import (
	"slices"

	"github.com/ackafter/ackafter/internal/primitives"
)

// Adopt adds a partition at any time. It leaves by Revoke, Lose and Remove, in that order, while the
// others continue. Drain does not revoke its deliveries.
func (in *Inflight) Adopt(tp TopicPartition) *Partition {
	in.mu.Lock()
	defer in.mu.Unlock()
	p := in.Assign(tp)
	p.recall = make(chan struct{})
	return p
}

// Revoke stops delivering an adopted partition and revokes its deliveries. The returned channel is closed
// when all are settled or lost. It may be called once for a partition, and Begin must not follow it.
func (in *Inflight) Revoke(p *Partition) <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	p.drained = make(chan struct{})
	close(p.recall)
	in.drop(p)
	if p.gone {
		in.lose(p) // Its acks could not be committed.
	}
	p.noteDrained()
	return p.drained
}

// Lose loses the deliveries of a revoked partition and returns their number. Its offset is then final.
func (in *Inflight) Lose(p *Partition) int {
	in.mu.Lock()
	defer in.mu.Unlock()
	lost := p.out
	in.lose(p)
	return lost
}

// NeedsCommit reports whether Uncommitted has an offset for the partition.
func (in *Inflight) NeedsCommit(p *Partition) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return p.needsCommit()
}

// HasUncommitted reports whether any partition NeedsCommit.
func (in *Inflight) HasUncommitted() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.ContainsFunc(in.Partitions, (*Partition).needsCommit)
}

// Remove forgets a partition, even if its offset is not committed.
func (in *Inflight) Remove(p *Partition) {
	in.mu.Lock()
	defer in.mu.Unlock()
	p.gone = true
	in.Partitions = slices.DeleteFunc(in.Partitions, func(other *Partition) bool { return other == p })
}

// delivers reports whether a partition's records may still be delivered. The caller holds in.mu.
func (in *Inflight) delivers(p *Partition) bool { return in.state == open && p.drained == nil }

// noteDrained closes drained after the last delivery of a revoked partition. The caller holds Inflight.mu.
func (p *Partition) noteDrained() {
	if p.drained == nil || p.out > 0 {
		return
	}
	if !primitives.IsClosed(p.drained) {
		close(p.drained)
	}
}
