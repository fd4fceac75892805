package inbox_test

import (
	"context"
	"sync/atomic"

	"github.com/ackafter/ackafter/internal/driver"
)

// process is a store as one process sees it; once it has crashed nothing works any
// more, and its leases stay.
type process struct {
	*fakeStore
	crashed atomic.Bool
	stop    context.CancelFunc
	done    chan error
}

func (p *process) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[*fakeTx], error) {
	if p.crashed.Load() {
		return nil, errDown
	}
	b, err := p.fakeStore.Begin(ctx, claims, o)
	if err == nil {
		b.(*fakeBatch).crashed = &p.crashed
	}
	return b, err
}

func (p *process) Lease(ctx context.Context, r driver.LeaseRequest) (driver.Leased, error) {
	if p.crashed.Load() {
		return driver.Leased{}, errDown
	}
	return p.fakeStore.Lease(ctx, r)
}

func (p *process) Release(ctx context.Context, leases []driver.Lease) error {
	if p.crashed.Load() {
		return errDown
	}
	return p.fakeStore.Release(ctx, leases)
}
