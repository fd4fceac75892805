package pause

import (
	"log/slog"
	"time"

	"github.com/ackafter/ackafter/internal/sqlstate"
)

const (
	// limitGrace is how long the server may reject connections, while nothing works, before that is an outage.
	limitGrace = MaxProbeDelay
	// limitForgotten is the time without a refusal after which the next one starts a new series.
	limitForgotten = time.Minute
	// limitWarningInterval is the time between two warnings.
	limitWarningInterval = time.Hour
)

// connectionLimit tracks the server's refusals of further connections.
type connectionLimit struct {
	first  time.Time // since the last sign that the database works, or zero
	last   time.Time
	warned time.Time
}

// AtConnectionLimit reports whether err is the refusal of a new connection while the open ones may still work. Then
// only the caller has to wait. Otherwise the caller must call DatabaseFailed.
func (g *Gate) AtConnectionLimit(err error) bool {
	if sqlstate.Equivalent(err) != sqlstate.TooManyConnections {
		return false
	}
	handlersRun := g.cfg.HandlersRun()
	now := time.Now()
	g.mu.Lock()
	l := &g.limit
	if handlersRun || l.first.IsZero() || now.Sub(l.last) > limitForgotten {
		l.first = now
	}
	l.last = now
	mayWork := now.Sub(l.first) < limitGrace
	warn := now.Sub(l.warned) >= limitWarningInterval
	if warn {
		l.warned = now
	}
	g.mu.Unlock()
	if warn {
		g.cfg.Log.Warn("inbox: the database refuses further connections: raise its limit, or make the pool smaller", slog.Any("error", err))
	}
	return mayWork
}

// RecentlyAtLimit reports whether the server has refused a connection in the last minute.
func (g *Gate) RecentlyAtLimit() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.limit.last) <= limitForgotten
}
