package job

import "time"

// A poll costs as much as several messages, so it should lease many rows. But leased rows take memory, delay live messages,
// are of no use to other processes, and wait for the end of their leases after a crash. So the poller holds only as many
// as the workers have lately finished in prefetchTime.
const (
	// minPrefetch is how many rows the poller may hold even if the queue is full.
	minPrefetch = 20
	// maxPrefetch limits the rows for fast handlers. The poller may still hold two for each worker.
	maxPrefetch  = 400
	prefetchTime = 200 * time.Millisecond
	// surplusTime is when the poller releases the rows that it has leased for handlers that have become slow.
	surplusTime = 5 * prefetchTime
)

// prefetch decides how many rows may be queued or in progress. It is not safe for concurrent use.
type prefetch struct {
	least    int         // keeps all workers busy
	limit    int         // the result of update
	finished []time.Time // of the latest rows, oldest first
}

func newPrefetch(workers int) prefetch {
	return prefetch{least: max(minPrefetch, 2*workers), limit: minPrefetch}
}

func (f *prefetch) noteFinished() {
	if len(f.finished) == maxPrefetch {
		f.finished = f.finished[1:]
	}
	f.finished = append(f.finished, time.Now())
}

// update sets the limit for a poller that holds leased rows, and a queue with room for free messages. Beyond
// minPrefetch, it leaves half of the room to the source.
func (f *prefetch) update(leased, free int) {
	for len(f.finished) > 0 && time.Since(f.finished[0]) > prefetchTime {
		f.finished = f.finished[1:]
	}
	room := free + max(leased-minPrefetch, 0)
	f.limit = min(max(f.least, len(f.finished)), minPrefetch+room/2)
}

// updatePrefetch returns driver.LeaseRequest.MaxBytes for the next poll.
func (p *RetryPoller) updatePrefetch() (maxBytes int64) {
	free, freeBytes := p.cfg.Loop.Free()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.prefetch.update(p.leased, free)
	if p.prefetch.limit == minPrefetch {
		return 0
	}
	return (freeBytes + 1) / 2
}

// returnSurplus takes the queued rows back if they are a surplus. The next poll leases as many as the workers need.
func (p *RetryPoller) returnSurplus() {
	p.mu.Lock()
	hasSurplus := p.untilSurplus() <= 0
	p.mu.Unlock()
	if hasSurplus {
		p.surplusAt = time.Now().Add(surplusTime)
		p.cfg.Loop.ReturnQueued()
		p.PollIn(0)
	}
}

// untilSurplus returns when the queued rows become a surplus. The caller holds p.mu.
func (p *RetryPoller) untilSurplus() time.Duration {
	if p.leased <= p.prefetch.least {
		return untilWoken
	}
	return time.Until(p.surplusAt)
}
