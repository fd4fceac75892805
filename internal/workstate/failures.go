package workstate

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
)

// The limits of driver.Failing. Retries need a higher count, because a quiet consumer may run nothing but
// its few poison messages.
const (
	failingNew     = 3
	failingAny     = 10
	failingExpires = 15 * time.Minute
	keptErrors     = 32
)

// Failures tracks the messages that have failed since the last success. K identifies a message. The zero
// value is ready, and its methods may be called concurrently.
type Failures[K comparable] struct {
	active atomic.Bool // spares a success the lock

	mu          sync.Mutex
	first, last time.Time
	messages    map[K]bool // up to failingAny
	fresh       int        // those whose first attempt is among the failures
	errors      []failure  // the newest
}

type failure struct{ kind, text string }

// Succeeded forgets all failures.
func (f *Failures[K]) Succeeded() {
	if f.active.Load() {
		f.active.Store(false)
	}
}

// Failed notes a failed attempt. kind is equal for similar errors.
func (f *Failures[K]) Failed(message K, firstAttempt bool, kind string, err error) {
	text := errorText(err)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last = time.Now()
	if !f.active.Swap(true) {
		f.first = f.last
		f.messages = map[K]bool{}
		f.fresh = 0
		f.errors = nil
	}
	if firstAttempt && !f.messages[message] {
		f.fresh++
	}
	f.add(message)
	if len(f.errors) == keptErrors {
		f.errors = f.errors[1:]
	}
	f.errors = append(f.errors, failure{kind, text})
}

// ForgetErrors drops the errors so far, which may hold personal data. The failures still count.
func (f *Failures[K]) ForgetErrors() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.errors = nil
}

// Held notes a message that waits behind a failed one. With a single lane, no second message can fail.
func (f *Failures[K]) Held(message K) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.active.Load() {
		f.last = time.Now()
		f.add(message)
	}
}

func (f *Failures[K]) add(message K) {
	if len(f.messages) < failingAny {
		f.messages[message] = true
	}
}

// Status returns driver.Failing with the commonest of the recent errors and its kind, or zero values.
func (f *Failures[K]) Status(reason string) (_ driver.WorkStatus, kind string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	many := f.fresh >= failingNew || len(f.messages) >= failingAny
	current := f.active.Load() && Lasted(f.first, LongWait) && !Lasted(f.last, failingExpires)
	if !many || !current {
		return driver.WorkStatus{}, ""
	}
	var commonest failure
	counts := map[string]int{}
	for _, e := range f.errors {
		counts[e.kind]++
		if counts[e.kind] >= counts[commonest.kind] {
			commonest = e
		}
	}
	return driver.WorkStatus{State: driver.Failing, Since: f.first, Reason: reason, Error: commonest.text}, commonest.kind
}
