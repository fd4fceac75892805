package job

import (
	"context"
	"math"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// This file keeps other messages away from one that was running at repeated crashes, so that the next crash shows who
// causes it. Unrelated kills make a slow message look the same, so the rest of the process stops only briefly. What
// lasts is that such messages stay apart from each other: an innocent message that dies beside the culprit soon is one
// of them, and then finishes in its own turn.

const (
	// aloneFor limits both how long an isolated message waits for the running transactions, and how long it then runs
	// alone.
	aloneFor = 2 * time.Second
	allSlots = math.MaxInt32
)

// These are read-write locks whose wait a context can end. They span the process, so that one consumer's message is not
// blamed for a crash in another consumer.
var (
	// Each ordinary transaction holds one of slots. A message that runs alone holds all of them.
	slots = semaphore.NewWeighted(allSlots)
	// Each isolated message holds one of turns until it ends. One that runs apart from the others holds all of them.
	turns = semaphore.NewWeighted(allSlots)
)

// RunShared calls run as soon as no message is running alone, or after a few seconds. It returns ErrGuardStopped if
// stop is canceled first.
func (g *CrashGuard) RunShared(stop context.Context, run func() error) error {
	if acquireSlots(stop, 1, 2*aloneFor) {
		defer slots.Release(1)
	} else if stop.Err() != nil {
		return ErrGuardStopped
	}
	return run()
}

// isolate calls run, and keeps the process's other transactions waiting for its first seconds. If apart is true, no
// other call of isolate overlaps this one. It returns ErrGuardStopped if stop is canceled before run starts.
func isolate(stop context.Context, apart bool, run func() error) error {
	var n int64 = 1
	if apart {
		n = allSlots
	}
	if !turns.TryAcquire(n) && turns.Acquire(stop, n) != nil {
		return ErrGuardStopped
	}
	defer turns.Release(n)
	if acquireSlots(stop, allSlots, aloneFor) {
		release := sync.OnceFunc(func() { slots.Release(allSlots) })
		defer release()
		defer time.AfterFunc(aloneFor, release).Stop()
	} else if stop.Err() != nil {
		return ErrGuardStopped
	}
	return run()
}

// acquireSlots reports whether it has got n slots within limit, and before stop was canceled.
func acquireSlots(stop context.Context, n int64, limit time.Duration) bool {
	if slots.TryAcquire(n) {
		return true
	}
	ctx, cancel := context.WithTimeout(stop, limit)
	defer cancel()
	return slots.Acquire(ctx, n) == nil
}
