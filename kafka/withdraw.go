package kafka

import (
	"context"
	"sync"

	"github.com/ackafter/ackafter/internal/presence"
)

// presenceHandle gives the embedded field an unexported name.
type presenceHandle = presence.Handle

// takePart serves the group until the source closes. It leaves the group while the consumer has withdrawn the source.
func (s *Source) takePart(g *group) {
	for g != nil {
		present, cancel := s.presence.WhilePresent(s.life.Open)
		var leaving sync.WaitGroup
		leaving.Go(func() { // kafka-go must be closed before the generation ends, or it joins again.
			<-present.Done()
			if !s.life.Closed() {
				g.withdraw()
			}
		})
		g.run(present)
		cancel()
		leaving.Wait()
		g = s.rejoin()
	}
}

// withdraw leaves the group while the source stays open.
func (g *group) withdraw() {
	s := g.src
	s.log.Warn("kafka: the database cannot be used; leaving the group so that other processes get the partitions")
	ctx, cancel := context.WithTimeout(s.life.Running, s.cfg.CloseTimeout)
	defer cancel()
	if err := g.close(ctx); err != nil {
		s.log.Warn("kafka: leaving the group failed; the partitions wait for the session timeout", "error", err)
	}
}

// rejoin waits until the source may return, and starts a new membership. It returns nil if the source has closed or failed.
func (s *Source) rejoin() *group {
	if !s.presence.AwaitReturn(s.life.Open) {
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
	s.log.Info("kafka: the database can be used; joining the group again")
	s.members = g
	s.groupErr = nil
	return g
}
