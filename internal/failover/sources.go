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
	disabled bool
}

func (s *sources) offsets() (all []checkpoint.Offset) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for source := range s.attached {
		all = append(all, source.Offsets()...)
	}
	return all
}

func (s *sources) enable(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disabled = !on
	for source := range s.attached {
		source.Enable(on)
	}
}

func (s *sources) areDisabled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.disabled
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
	source.Enable(!s.disabled)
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
