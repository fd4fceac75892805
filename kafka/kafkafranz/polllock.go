package kafkafranz

import (
	"context"
	"sync"
)

// pollLock is a mutex that the poller holds from before a poll until it has stored the records. Lock
// interrupts the poll.
//
// So whoever changes a partition's owner or position knows that no records of the old position are on their
// way: the client discards those that it holds itself. kgo.BlockRebalanceOnPoll gives that too, but stops
// polling for as long as a partition drains.
type pollLock struct {
	queue     sync.Mutex // locked while waiting for the field held, so that the poller cannot overtake; guards interrupt
	held      sync.Mutex
	interrupt context.CancelFunc
}

// Lock ends the current poll and takes the lock.
func (l *pollLock) Lock() { l.lockInterruptible(nil) }

// lockInterruptible is Lock for a holder that blocks until interrupt is called.
func (l *pollLock) lockInterruptible(interrupt context.CancelFunc) {
	l.queue.Lock()
	defer l.queue.Unlock()
	if l.interrupt != nil {
		l.interrupt()
	}
	l.held.Lock()
	l.interrupt = interrupt
}

// Unlock releases the lock.
func (l *pollLock) Unlock() { l.held.Unlock() }
