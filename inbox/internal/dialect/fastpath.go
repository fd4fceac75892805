package dialect

import (
	"errors"
	"sync"
	"time"
)

// ErrBeginAgain means that the fast path has failed, and may have cost the connection. Nothing was committed, and
// the store begins again.
var ErrBeginAgain = errors.New("the fast claim has failed")

const (
	firstSuspension = 10 * time.Second
	forGood         = 100 * 365 * 24 * time.Hour
)

// FastPath says whether a dialect claims a single message in its cheapest way. After a failure of that way the dialect
// uses its general statements, which either work or report the real cause. The zero value is on, and safe for concurrent use.
type FastPath struct {
	mu         sync.Mutex
	offUntil   time.Time
	suspension time.Duration // the length of the last one; zero after a success
}

// IsOn reports whether to try the fast path.
func (f *FastPath) IsOn() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !time.Now().Before(f.offUntil)
}

// Worked makes the next suspension a short one.
func (f *FastPath) Worked() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.suspension = 0
}

// Suspend follows a failure that an outage could explain. Each suspension in a row lasts twice as long, so a
// pooler that always closes the connection is tried ever more rarely.
func (f *FastPath) Suspend() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now := time.Now(); !now.Before(f.offUntil) {
		f.suspension = max(2*f.suspension, firstSuspension)
		f.offUntil = now.Add(f.suspension)
	}
}

// Disable follows a failure that will recur.
func (f *FastPath) Disable() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.offUntil = time.Now().Add(forGood)
}
