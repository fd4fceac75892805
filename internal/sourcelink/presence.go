package sourcelink

import (
	"context"
	"slices"
	"sync"
)

// This file lets the loop make a source leave its consumer group while the process cannot use its database,
// so that other processes get the partitions.
//
// The loop finds the source by type assertion, which also works before the first Receive and through a wrapper that
// embeds the source. Behind any other wrapper, the source registers through the context of Receive.

// ErrWithdrawn is what a source's Health lists while the source has left its group.
var ErrWithdrawn error = withdrawnError{}

type withdrawnError struct{}

func (withdrawnError) Error() string {
	return "it has left the group until the database can be used"
}

// Survived tells OngoingErrors that the broker has not failed.
func (withdrawnError) Survived() {}

// PresenceSwitch says whether a source should be in its group. In the zero value it should. Its methods may be called concurrently.
type PresenceSwitch struct {
	mu       sync.Mutex
	returned chan struct{}      // nil unless the source must stay out of its group; closed when it may return
	leave    context.CancelFunc // cancels the last context of WhilePresent
}

// WhilePresent returns a context that is also canceled when the source must leave its group. A source uses one
// such context at a time.
func (s *PresenceSwitch) WhilePresent(ctx context.Context) (context.Context, context.CancelFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, s.leave = context.WithCancel(ctx)
	if s.returned != nil {
		s.leave()
	}
	return ctx, s.leave
}

// AwaitReturn waits while the source must stay out of its group. It returns false if ctx is canceled.
func (s *PresenceSwitch) AwaitReturn(ctx context.Context) bool {
	s.mu.Lock()
	returned := s.returned
	s.mu.Unlock()
	if returned != nil {
		select {
		case <-returned:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// Withdrawn reports whether the source should stay out of its group.
func (s *PresenceSwitch) Withdrawn() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.returned != nil
}

func (s *PresenceSwitch) set(withdrawn bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case withdrawn && s.returned == nil:
		s.returned = make(chan struct{})
		if s.leave != nil {
			s.leave()
		}
	case !withdrawn && s.returned != nil:
		close(s.returned)
		s.returned = nil
	}
}

// PresenceHandle is embedded in a source, so that Sources finds its PresenceSwitch. It adds no exported name to the source.
type PresenceHandle struct{ to *PresenceSwitch }

// NewPresenceHandle returns the PresenceHandle of s.
func NewPresenceHandle(s *PresenceSwitch) PresenceHandle { return PresenceHandle{s} }

func (h PresenceHandle) presenceSwitch() *PresenceSwitch { return h.to }

// Presences holds the switches of one Run's source. The zero value is ready. Its methods may be called concurrently.
type Presences struct {
	mu       sync.Mutex
	switches []*PresenceSwitch
}

type presenceKey struct{}

// Find adds the PresenceSwitch of source, if that has one.
func (s *Presences) Find(source any) {
	if h, ok := source.(interface{ presenceSwitch() *PresenceSwitch }); ok && h.presenceSwitch() != nil {
		s.add(h.presenceSwitch())
	}
}

// Offer returns the context for the source's Receive.
func (s *Presences) Offer(ctx context.Context) context.Context {
	return context.WithValue(ctx, presenceKey{}, s)
}

// Register adds s to the Run that calls Receive with ctx, if any.
func (s *PresenceSwitch) Register(ctx context.Context) {
	if sources, ok := ctx.Value(presenceKey{}).(*Presences); ok {
		sources.add(s)
	}
}

func (s *Presences) add(one *PresenceSwitch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.switches, one) {
		s.switches = append(s.switches, one)
	}
}

// SetWithdrawn makes the sources leave their groups, or lets them return. It does not wait for them.
func (s *Presences) SetWithdrawn(withdrawn bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range s.switches {
		one.set(withdrawn)
	}
}
