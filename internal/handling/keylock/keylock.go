// Package keylock provides a mutex for each key. Duplicate requests wait on it within a process, so
// that they do not each hold a database connection while they wait for the key's row.
//
// It differs from singleflight in three ways that HTTP handlers need. The work runs on the caller's
// goroutine while waiters still obey their contexts. If the holder has no result, the next waiter
// takes over. Another goroutine can unlock for a holder that is stuck.
package keylock

import (
	"context"
	"sync"
)

// Map holds the locks. R is a result that a holder can pass to the waiters. The zero value is ready,
// and may be used concurrently.
type Map[K comparable, R any] struct {
	held sync.Map // K to *Guard[K, R]
}

// Guard is a held lock.
type Guard[K comparable, R any] struct {
	locks    *Map[K, R]
	key      K
	unlocked chan struct{}
	result   *R // set before unlocked is closed
}

// Lock waits until key is free and locks it. If a holder unlocks with a result first, Lock returns
// that instead of a guard. Both are nil if ctx is canceled first.
func (m *Map[K, R]) Lock(ctx context.Context, key K) (*Guard[K, R], *R) {
	guard := &Guard[K, R]{locks: m, key: key, unlocked: make(chan struct{})}
	for {
		stored, taken := m.held.LoadOrStore(key, guard)
		if !taken {
			return guard, nil
		}
		holder := stored.(*Guard[K, R])
		select {
		case <-holder.unlocked:
			if holder.result != nil {
				return nil, holder.result
			}
		case <-ctx.Done():
			return nil, nil
		}
	}
}

// Unlock releases the lock and passes result to all waiters. With nil, one of them gets the lock.
// Further calls do nothing.
func (g *Guard[K, R]) Unlock(result *R) {
	if g.locks.held.CompareAndDelete(g.key, g) {
		g.result = result
		close(g.unlocked)
	}
}
