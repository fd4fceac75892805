package kafka

import (
	"context"
	"sync"

	"github.com/ackafter/ackafter/internal/sourcelink"
)

// presenceHandle gives the embedded field an unexported name.
type presenceHandle = sourcelink.PresenceHandle

// takePart serves the group until ctx is canceled, which is when the source closes. It stays out of the group while the consumer
// cannot use its database.
func (s *Source) takePart(ctx context.Context, g *group) {
	for g != nil {
		present, cancel := s.presence.WhilePresent(ctx)
		var leaving sync.WaitGroup
		leaving.Go(func() { // kafka-go must be closed before the generation ends, or it joins again.
			<-present.Done()
			if !s.life.Closed() {
				g.withdraw(s.life.Running) //nolint:contextcheck // Leaving must go on if Close begins meanwhile.
			}
		})
		g.run(present)
		cancel()
		leaving.Wait()
		g = s.rejoin(ctx)
	}
}

// withdraw leaves the group while the source stays open.
func (g *group) withdraw(ctx context.Context) {
	s := g.src
	s.log.WarnContext(ctx, "kafka: the database cannot be used; leaving the group so that other processes get the partitions")
	ctx, cancel := context.WithTimeout(ctx, s.cfg.CloseTimeout)
	defer cancel()
	if err := g.close(ctx); err != nil {
		s.log.WarnContext(ctx, "kafka: leaving the group failed; the partitions wait for the session timeout", "error", err)
	}
}

// rejoin waits until the source may return, and starts a new membership. It returns nil if the source has closed or failed.
func (s *Source) rejoin(ctx context.Context) *group {
	if !s.presence.AwaitReturn(ctx) {
		return nil
	}
	s.mu.Lock() // Close must find the membership that it has to end.
	defer s.mu.Unlock()
	if s.life.Closed() {
		return nil
	}
	g, err := s.joinGroup()
	if err != nil {
		s.life.Fail(err)
		return nil
	}
	s.log.InfoContext(ctx, "kafka: the database can be used; joining the group again")
	s.members = g
	s.groupErr = nil
	return g
}
