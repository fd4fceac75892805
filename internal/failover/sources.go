package failover

import (
	"context"
	"slices"
	"sync"

	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
)

// sources holds the attached sources. Its methods may be called concurrently.
type sources struct {
	mu       sync.Mutex
	attached map[checkpoint.Source]*keeper
}

func (s *sources) offsets() (all []checkpoint.Offset) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for source := range s.attached {
		all = append(all, source.Offsets()...)
	}
	return all
}

// keeper implements checkpoint.Keeper for one Run.
type keeper struct {
	watch *Watch
	ended bool // guarded by sources.mu
}

// Keep returns the context for the Receive of one Run, and a function to call once that Run has closed its source.
func (w *Watch) Keep(ctx context.Context) (_ context.Context, end func()) {
	if w == nil {
		return ctx, func() {}
	}
	k := &keeper{watch: w}
	return checkpoint.WithKeeper(ctx, k), k.end
}

func (k *keeper) Attach(source checkpoint.Source) {
	s := &k.watch.sources
	s.mu.Lock()
	defer s.mu.Unlock()
	if k.ended { // A wrapper receives in a goroutine of its own.
		source.Detach()
		return
	}
	if s.attached == nil {
		s.attached = map[checkpoint.Source]*keeper{}
	}
	s.attached[source] = k
	k.Wake()
}

func (k *keeper) end() {
	s := &k.watch.sources
	s.mu.Lock()
	defer s.mu.Unlock()
	k.ended = true
	for source, owner := range s.attached {
		if owner == k {
			source.Detach()
			delete(s.attached, source)
		}
	}
}

func (k *keeper) Database() string { return k.watch.database }

func (k *keeper) Wake() { k.watch.wake.Signal() }

func (k *keeper) Flush(ctx context.Context) {
	if w := k.watch; slices.ContainsFunc(w.sources.offsets(), hasMoved) {
		_ = w.withLock(ctx, w.flush) // It is logged.
	}
}
