package pause

import (
	"log/slog"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
)

// breakerFailures is how many different messages must fail in a row. If 5 % fail at random, that happens once
// in 10^13 messages.
const breakerFailures = 10

const (
	// maxFailedRequests limits breaker.requests.
	maxFailedRequests = 1000
	// repeatDelay is how long other messages have to become the probe, before a request that has failed may.
	repeatDelay = probeWindow / 2
)

// breaker holds the failures since the last success.
type breaker struct {
	lastSuccess time.Time
	lastErr     error
	failing     []driver.Key // the messages whose first attempt has failed
	// otherUntil is how long the last report counts that the breaker of another process is open.
	otherUntil time.Time
	// requests holds the messages that have failed in Process, which counts no attempts. It outlasts a reset.
	requests map[driver.Key]bool
}

// noteRequest reports whether this is the first failure of a message in Process.
func (b *breaker) noteRequest(key driver.Key) (first bool) {
	if b.requests[key] {
		return false
	}
	if b.requests == nil || len(b.requests) == maxFailedRequests {
		b.requests = map[driver.Key]bool{}
	}
	b.requests[key] = true
	return true
}

// refuseRepeat returns the breaker's pause for a request that has failed before and may not probe yet. A sender
// that repeats poison messages would otherwise take every probe.
func (g *Gate) refuseRepeat(key driver.Key) *driver.Pause {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.operator == nil && g.outage.reason == driver.PauseBreaker && g.breaker.requests[key] && time.Since(g.outage.nextProbe) < repeatDelay {
		return new(g.describeOutage())
	}
	return nil
}

func (b *breaker) reset() {
	b.lastSuccess, b.lastErr, b.failing, b.otherUntil = time.Now(), nil, b.failing[:0], time.Time{}
}

// Failed counts a failure that the handler has not explained. It reports whether the breaker is open, so that
// the failure is not the message's fault.
func (g *Gate) Failed(f Failure) (open bool) {
	if !g.cfg.Breaker {
		return false
	}
	g.mu.Lock()
	if f.Request {
		f.First = g.breaker.noteRequest(f.Key)
	}
	// Slow failures that end after a backlog's last success are no evidence, nor are retries of poison messages.
	if b := &g.breaker; !f.Start.Before(b.lastSuccess) {
		if b.lastErr = f.Err; f.First && len(b.failing) < breakerFailures && !slices.Contains(b.failing, f.Key) {
			b.failing = append(b.failing, f.Key)
		}
	}
	following := g.breaker.lastErr != nil && time.Now().Before(g.breaker.otherUntil)
	open = following || len(g.breaker.failing) == breakerFailures || g.outage.reason == driver.PauseBreaker
	began := open && g.beginOutage(driver.PauseBreaker, f.Err)
	g.mu.Unlock()
	if began || !open {
		g.syncSoon()
	}
	if began {
		g.cfg.Log.Warn("inbox: the circuit breaker has tripped; the consumer pauses", slog.Any("error", f.Err))
	}
	return open
}

// suspectsOutage reports whether the breaker is closed although the last message has failed.
func (g *Gate) suspectsOutage() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.breaker.lastErr != nil && g.outage.reason == ""
}

// followBreakers trips the breaker on suspicion if that of another process is open. A process that gets few
// messages would otherwise use up the attempts of those that the others have parked. The caller holds
// the lock of g.store.
func (g *Gate) followBreakers(reported []driver.Pause) {
	i := slices.IndexFunc(reported, func(p driver.Pause) bool {
		own := p.Worker == g.cfg.Worker && g.store.known // A restarted process may have its predecessor's name.
		return p.Consumer == g.cfg.Consumer && p.Reason == driver.PauseBreaker && !own
	})
	if i < 0 {
		return
	}
	g.mu.Lock()
	g.breaker.otherUntil = time.Now().Add(2 * syncInterval)
	err := g.breaker.lastErr
	began := err != nil && g.beginOutage(driver.PauseBreaker, err)
	g.mu.Unlock()
	if began {
		g.cfg.Log.Warn("inbox: the circuit breaker has tripped, like that of another process; the consumer pauses",
			slog.String("worker", reported[i].Worker), slog.Any("error", err))
	}
}
