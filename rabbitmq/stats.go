package rabbitmq

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// counters are a source's running totals.
type counters struct {
	acks, staleAcks, lost, unsent, epochs, reconnects   atomic.Int64
	recalled, returned, pauses, starved, ackTimeoutsHit atomic.Int64
}

// Stats is a snapshot of a source's state and its totals since Open.
type Stats struct {
	// Consuming reports whether there is a channel and the source is not paused.
	Consuming bool
	// Paused reports that the source has stopped consuming because Receive is not being called.
	Paused bool
	Epoch  int64  // of the channel; 0 when there is none
	Host   string // of the broker; empty when there is no channel
	// Blocked is the broker's reason for blocking this connection, or empty. RabbitMQ notifies only
	// connections that publish, which a source's does not.
	Blocked string
	// Prefetch is the current prefetch count. It is below Config.Prefetch while it adapts to slow
	// handlers, and after messages were requeued because of their age.
	Prefetch int
	Waiting  int           // messages that are buffered and not yet delivered
	InFlight int           // deliveries in progress
	Oldest   time.Duration // time since the oldest unsettled message arrived
	// Position is a stream's first unacked offset. It is -1 if unknown, and for a queue.
	Position int64

	Epochs      int64 // channels so far
	Reconnects  int64 // failed attempts to consume, and channels that ended unexpectedly
	Acks        int64 // acks that were sent
	StaleAcks   int64 // acks and nacks that came too late and were dropped
	Lost        int64 // deliveries that were not settled when their channel ended
	Unsent      int64 // acks that could not be sent before their channel ended
	Recalled    int64 // deliveries that were revoked because of their age
	Returned    int64 // messages that were requeued because of their age, or for other processes
	Pauses      int64 // times that the source stopped consuming because Receive was not called
	AckTimeouts int64 // times that the broker closed the channel because of its consumer_timeout
	Starved     int64 // times that Receive waited while the whole prefetch was in progress
}

// Stats returns the current statistics.
func (s *Source) Stats() Stats {
	st := Stats{
		Prefetch:    s.window.size(),
		Position:    -1,
		Epochs:      s.counters.epochs.Load(),
		Reconnects:  s.counters.reconnects.Load(),
		Acks:        s.counters.acks.Load(),
		StaleAcks:   s.counters.staleAcks.Load(),
		Lost:        s.counters.lost.Load(),
		Unsent:      s.counters.unsent.Load(),
		Recalled:    s.counters.recalled.Load(),
		Returned:    s.counters.returned.Load(),
		Pauses:      s.counters.pauses.Load(),
		AckTimeouts: s.counters.ackTimeoutsHit.Load(),
		Starved:     s.counters.starved.Load(),
	}
	if s.offsets != nil {
		st.Position = s.offsets.position()
	}
	s.mu.Lock()
	c := s.current
	st.Paused = s.paused
	st.Blocked = s.blocked
	s.mu.Unlock()
	if c == nil {
		return st
	}
	st.Consuming = !st.Paused
	st.Epoch = c.id
	st.Host = c.conn.host
	l := c.inflight.stats()
	st.Waiting = l.waiting
	st.InFlight = l.out
	if !l.oldest.IsZero() {
		st.Oldest = time.Since(l.oldest)
	}
	return st
}

var _ broker.HealthReporter = (*Source)(nil)

// Health returns nil if the source works. Otherwise the error lists every problem: the source is closed,
// has failed permanently or is not connected, the queue is gone, Describe has found it silent or without a leader,
// the broker has an alarm, or its ack timeout expired in the last ten minutes. Neither a backlog nor an idle
// receiver is an error. Health may be called concurrently and does not wait for the broker.
func (s *Source) Health() error {
	if s.life.Closed() {
		return fmt.Errorf("rabbitmq: %w", broker.ErrClosed)
	}
	s.mu.Lock()
	down := s.down
	blocked := s.blocked
	noLeader := s.lacksLeader()
	silent := s.queueIsSilent()
	s.mu.Unlock()
	err := s.life.Err()
	errs := []error{err}
	if err == nil && down != nil {
		errs = append(errs, fmt.Errorf("rabbitmq: not consuming: %w", down))
	}
	if noLeader {
		errs = append(errs, errors.New("rabbitmq: the queue does not count this consumer: it may have no leader"))
	}
	if silent {
		errs = append(errs, errors.New("rabbitmq: the queue does not respond: its node may be frozen or cut off"))
	}
	if blocked != "" {
		errs = append(errs, fmt.Errorf("rabbitmq: the broker has an alarm: %s", blocked))
	}
	if age, err := s.ackTimeout.Recent(); err != nil {
		errs = append(errs, fmt.Errorf("rabbitmq: the ack timeout expired %v ago: %w", age, err))
	}
	return errors.Join(errs...)
}

// bufferedBytes returns the size of the entries that wait for their first delivery.
func (s *Source) bufferedBytes() (total int64) {
	s.mu.Lock()
	c := s.current
	s.mu.Unlock()
	if c == nil {
		return 0
	}
	c.inflight.mu.Lock()
	defer c.inflight.mu.Unlock()
	for _, e := range c.inflight.queue {
		total += int64(e.message.Size())
	}
	return total
}
