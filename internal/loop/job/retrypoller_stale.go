package job

import (
	"context"

	"github.com/ackafter/ackafter/internal/driver"
)

// ListLeases returns the leases that the database has for a worker.
type ListLeases func(ctx context.Context, consumer, worker string) ([]driver.Lease, error)

// ReleaseStale makes the poller release those of its leases that it has finished with. A failover can bring them back,
// and their lanes would then wait until they expire. It does not block.
func (p *RetryPoller) ReleaseStale(list ListLeases) {
	p.mu.Lock()
	p.listLeases = list
	p.mu.Unlock()
	p.PollIn(0)
}

// findStale may also find the leases of another Run of the process. Their tokens make that harmless.
func (p *RetryPoller) findStale(ctx context.Context) {
	p.mu.Lock()
	list := p.listLeases
	p.listLeases = nil
	p.mu.Unlock()
	if list == nil {
		return
	}
	limited, cancel := context.WithTimeout(ctx, PollTimeout)
	defer cancel()
	leases, err := list(limited, p.cfg.Consumer, p.cfg.Worker)
	p.failures.Note(ctx, p.cfg.Env, err)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil && p.cfg.DB.Classify(err) == driver.ClassUnavailable {
		p.listLeases = list
	}
	for _, l := range leases {
		if !p.held[l] {
			p.toRelease = append(p.toRelease, l)
		}
	}
}
