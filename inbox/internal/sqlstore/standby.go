package sqlstore

import (
	"context"
	"sync/atomic"
	"time"
)

// dropInterval limits how often Standby replaces a pool's connections, which may still serve the application's reads.
const dropInterval = time.Second

// Standby notices that a pool is connected to a standby or a demoted primary. After a switchover such
// connections stay healthy, so no pool would replace them. Its methods may be called concurrently.
type Standby struct {
	// Drop closes the pool's connections.
	Drop func(ctx context.Context)

	suspected atomic.Bool
	dropped   atomic.Int64 // when, in Unix nanoseconds
}

// Note records the error of one of the store's own statements.
func (s *Standby) Note(ctx context.Context, err error) {
	if !HasState(err, ReadOnly) {
		return
	}
	s.suspected.Store(true)
	last := s.dropped.Load()
	now := time.Now().UnixNano()
	if time.Duration(now-last).Abs() >= dropInterval && s.dropped.CompareAndSwap(last, now) {
		s.Drop(ctx)
	}
}

// Check tries a write if the last one was refused. Until then a store may be used to read from a standby.
func (s *Standby) Check(ctx context.Context, run Runner) error {
	if !s.suspected.Load() {
		return nil
	}
	err := run(ctx, statement(`delete from @inbox_guard where false`))
	if !HasState(err, ReadOnly) {
		s.suspected.Store(err != nil)
	}
	return err
}
