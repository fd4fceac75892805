package kafka

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/internal/kafka/wire"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sourcelink"
)

// Source receives messages from topics as a member of a consumer group. It implements broker.Source.
// Create it with Open. Only one goroutine at a time may call Receive; all other methods may be called
// concurrently.
//
// Message.Time is the record's timestamp, or zero for a placeholder such as -1 or 0. If the record
// has the header ackafter-created (RFC 3339, UTC), the source takes the time from that header and
// removes it, except on a topic with LogAppendTime.
type Source struct {
	presenceHandle
	name   string // of the group
	topics []string
	cfg    *Config
	log    *slog.Logger

	dialer      *wire.Dialer // for everything but the membership
	cluster     *cluster
	coordinator *coordinator
	ids         *consume.TopicIDs
	checkpoints consume.Checkpoints
	counters    counters
	incident    adapter.LastIncident // the last gap or reset
	throttle    retry.Throttle
	staleLog    consume.StaleAckLog

	life     *adapter.SourceLifecycle
	running  sync.WaitGroup
	presence sourcelink.PresenceSwitch

	mu        sync.Mutex
	members   *group      // the latest membership
	current   *generation // nil between generations
	joined    bool        // the generation has read its offsets
	groupErr  error       // why there is no generation
	commitErr error       // of the last commit; nil if it succeeded
	flushErr  error       // of the commit that ended the last generation; nil if it succeeded
}

var _ broker.Source = (*Source)(nil)

// Receive waits for messages and returns from 1 to limit deliveries; see broker.Source. A lane's name
// has the topic, the partition and the key, which is escaped, or hashed if it is long.
//
// After Close it returns broker.ErrClosed. It returns *GapError and *ResetError according to the
// policies, and ErrForbidden once a permission has been denied for 30 s. These errors are final. A limit
// below 1 is an error that is not final.
func (s *Source) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	s.checkpoints.Connect(ctx)
	s.presence.Register(ctx)
	return s.life.Receive(ctx, limit, s.take)
}

func (s *Source) take(limit int) ([]*broker.Delivery, time.Time) {
	s.mu.Lock()
	gen := s.current
	s.mu.Unlock()
	if gen == nil {
		return nil, time.Time{}
	}
	return gen.inflight.Take(limit)
}

// Close stops receiving, commits the acked offsets, leaves the group, and waits for the source's
// goroutines. It does not wait for unsettled deliveries, which are lost. It returns before ctx is
// canceled, or within Config.CloseTimeout if ctx has no deadline.
//
// The error reports the work that did not finish in time. Acked messages may then be redelivered. A
// second Close returns nil.
func (s *Source) Close(ctx context.Context) error {
	return s.life.Close(ctx, s.cfg.CloseTimeout, func(grace context.Context, deadline time.Time) error {
		s.mu.Lock()
		members := s.members
		s.mu.Unlock()
		leaveErr := members.close(grace)
		s.running.Wait()
		s.life.Abort()
		if leaveErr != nil && members.member != "" {
			last, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
			defer cancel()
			if s.coordinator.leave(last, members.member) == nil {
				leaveErr = nil
			}
		}
		s.dialer.Close()

		s.mu.Lock()
		defer s.mu.Unlock()
		return errors.Join(s.flushErr, leaveErr)
	})
}

// enter makes gen the current generation.
func (s *Source) enter(gen *generation) {
	s.checkpoints.Follow(gen.inflight)
	s.mu.Lock()
	s.current = gen
	s.joined = false
	s.groupErr = nil
	s.mu.Unlock()
	s.counters.rebalances.Add(1)
}

// leave clears the current generation.
func (s *Source) leave() {
	s.checkpoints.Follow(nil)
	s.mu.Lock()
	s.current = nil
	s.joined = false
	s.mu.Unlock()
}

func (s *Source) setGroupError(err error) {
	s.mu.Lock()
	s.groupErr = err
	s.mu.Unlock()
}
