package outbox

import (
	"maps"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/driver"
)

const (
	// After an Add, the delay between polls grows from minPollDelay to maxPollDelay. After expectFor
	// the transaction has probably rolled back, or another relay has sent the message.
	minPollDelay = 5 * time.Millisecond
	maxPollDelay = 50 * time.Millisecond
	expectFor    = 5 * time.Second
	// maxExpected limits the memory. With more messages than that in progress, the relay is busy anyway.
	maxExpected = 1024
)

// expected holds messages that this process has added and its relay has not read yet. Add cannot see
// the commit, and NOTIFY would serialise all commits. So the relay polls quickly while it expects a
// message. Its methods may be called concurrently.
type expected struct {
	wake chan struct{}

	mu    sync.Mutex
	added map[expectedMessage]time.Time
}

type expectedMessage struct{ destination, id string }

func newExpected() *expected {
	return &expected{wake: make(chan struct{}, 1), added: map[expectedMessage]time.Time{}}
}

func (e *expected) add(destination, id string) {
	e.mu.Lock()
	if len(e.added) >= maxExpected {
		clear(e.added)
	}
	e.added[expectedMessage{destination, id}] = time.Now()
	e.mu.Unlock()
	adapter.Notify(e.wake)
}

// remove forgets the messages that the relay has read.
func (e *expected) remove(rows []driver.OutboxRecord) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i := range rows {
		delete(e.added, expectedMessage{rows[i].Destination, rows[i].Message.ID})
	}
}

// pollDelay returns the delay between polls of the idle destinations, which is at most longest.
func (e *expected) pollDelay(idle map[string]*sender, longest time.Duration) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(e.added, func(_ expectedMessage, added time.Time) bool { return now.Sub(added) > expectFor })
	for m, added := range e.added {
		if idle[m.destination] != nil {
			longest = min(longest, max(now.Sub(added)/2, minPollDelay), maxPollDelay)
		}
	}
	return longest
}
