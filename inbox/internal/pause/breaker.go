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

// breaker holds the failures since the last success.
type breaker struct {
	lastSuccess time.Time
	lastErr     error
	failing     []driver.Key // the messages whose first attempt has failed
}

func (b *breaker) reset() { b.lastSuccess, b.lastErr, b.failing = time.Now(), nil, b.failing[:0] }

// Failed counts a failure that the handler has not explained. It reports whether the breaker is open, so that
// the failure is not the message's fault.
func (g *Gate) Failed(f Failure) (open bool) {
	if !g.cfg.Breaker {
		return false
	}
	g.mu.Lock()
	// Slow failures that end after a backlog's last success are no evidence, nor are retries of poison messages.
	if b := &g.breaker; !f.Start.Before(b.lastSuccess) {
		if b.lastErr = f.Err; f.First && len(b.failing) < breakerFailures && !slices.Contains(b.failing, f.Key) {
			b.failing = append(b.failing, f.Key)
		}
	}
	open = len(g.breaker.failing) == breakerFailures || g.outage.reason == driver.PauseBreaker
	began := open && g.beginOutage(driver.PauseBreaker, f.Err)
	g.mu.Unlock()
	if began {
		g.cfg.Log.Warn("inbox: the circuit breaker has tripped; the consumer pauses", slog.Int("messages", breakerFailures), slog.Any("error", f.Err))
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
// messages would otherwise use up the attempts of those that the others have parked.
func (g *Gate) followBreakers(reported []driver.Pause) {
	i := slices.IndexFunc(reported, func(p driver.Pause) bool {
		return p.Consumer == g.cfg.Consumer && p.Reason == driver.PauseBreaker && p.Worker != g.cfg.Worker
	})
	if i < 0 {
		return
	}
	g.mu.Lock()
	err := g.breaker.lastErr
	began := err != nil && g.beginOutage(driver.PauseBreaker, err)
	g.mu.Unlock()
	if began {
		g.cfg.Log.Warn("inbox: the circuit breaker has tripped, like that of another process; the consumer pauses",
			slog.String("worker", reported[i].Worker), slog.Any("error", err))
	}
}
