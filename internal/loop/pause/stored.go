package pause

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// This file exchanges pauses with the store. It reads the pause that an operator may have stored for the consumer, and
// it stores a report of any pause that this process has begun by itself. The type Gate is declared in gate.go.

const (
	// syncInterval is how often a process reads the stored pauses.
	syncInterval = 2 * time.Second
	// outdatedAfter is how long the result of the last read stays valid while no further read succeeds.
	outdatedAfter = 2 * syncInterval
	// minSyncInterval is the least time between two reads. A failed handler asks for an early read, see syncSoon.
	minSyncInterval = 200 * time.Millisecond
	// syncTimeout limits a read in the background. A call of Process waits only for syncInterval.
	syncTimeout = 10 * time.Second
	// A process renews the report of its own pause, which expires if the process dies.
	reportInterval = 10 * time.Second
	reportLifetime = 3 * reportInterval
)

// storeSync is the state of the exchange with the store.
type storeSync struct {
	watchers   atomic.Int32
	failed     chan struct{}             // wakes Watch
	readAt     atomic.Pointer[time.Time] // of the last response; nil before the first
	unanswered atomic.Bool               // the last read got no response
	gaveUp     atomic.Bool               // see ReadIfOutdated
	// lock guards the other fields.
	lock     *semaphore.Weighted
	warned   bool // the log says that reads fail
	known    bool // the database has responded to a read
	nextRead time.Time
	resumed  time.Time // the Since of the last request to resume
	reported time.Time // zero if the store has no report of this process
}

// Watch regularly reads the stored pauses and reports this process's own, until ctx is canceled.
func (g *Gate) Watch(ctx context.Context) {
	g.store.watchers.Add(1)
	defer g.store.watchers.Add(-1)
	for {
		tick := cadence.Next(time.Now(), syncInterval)
		if !retry.Sleep(ctx, minSyncInterval) || !retry.SleepOrWake(ctx, time.Until(tick), g.store.failed) || !g.Wait(ctx, Job) {
			return
		}
		syncCtx := ctx
		if !time.Now().Before(tick) {
			syncCtx = cadence.Periodic(ctx, syncInterval)
		}
		_ = g.sync(syncCtx, syncTimeout, readNow) // The loop itself reports an outage.
	}
}

// isOutdated reports whether an operator may have paused the consumer while this process could not read the pauses.
func (s *storeSync) isOutdated() bool {
	readAt := s.readAt.Load()
	if readAt == nil || s.gaveUp.Load() {
		return false
	}
	missesReads := s.unanswered.Load() || s.watchers.Load() > 0 // Without Watch, each request has called Refresh.
	return missesReads && time.Since(*readAt) > outdatedAfter
}

// ReadIfOutdated reads the stored pauses if the last read is so old that Start denies handlers. The caller must have
// released its connection.
//
// At this point the database has just answered a claim, so it is up. If the read fails all the same, as on a locked
// table, the gate uses the last known state until a read succeeds or the next outage begins. So a problem with the
// table of pauses cannot stop a consumer.
func (g *Gate) ReadIfOutdated(ctx context.Context) {
	const tries = 3 // The pool may still have broken connections.
	limited, cancel := context.WithTimeout(ctx, syncInterval)
	defer cancel()
	for try := 0; try < tries && g.store.isOutdated(); try++ {
		_ = g.sync(limited, syncInterval, readNow)
	}
	if ctx.Err() == nil && g.store.isOutdated() {
		g.store.gaveUp.Store(true)
	}
}

// readTime says when sync reads the stored pauses.
type readTime bool

const (
	readNow   readTime = true
	readIfDue readTime = false // unless the last read was less than syncInterval ago
)

// syncSoon asks Watch for an early exchange with the store. The circuit breakers of several processes then learn of
// each other before the first retries have used many attempts.
func (g *Gate) syncSoon() { primitives.Notify(g.store.failed) }

// Refresh reads the stored pause, unless the last read is recent or Watch is running. If the read fails, Refresh
// returns the error only if no read has ever succeeded, or if the table or a privilege is missing. After any other
// failure, the last known state stays.
func (g *Gate) Refresh(ctx context.Context) error {
	if g.store.watchers.Load() > 0 {
		return nil
	}
	return g.sync(ctx, syncInterval, readIfDue)
}

// Read reads the stored pause now.
func (g *Gate) Read(ctx context.Context) error { return g.sync(ctx, syncTimeout, readNow) }

// sync reads the stored pauses, applies them, and reports this process's own pause.
func (g *Gate) sync(ctx context.Context, timeout time.Duration, when readTime) error {
	if g.Paused() {
		g.endIdleOutage()
	}
	s := &g.store
	if s.lock.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer s.lock.Release(1)
	if s.known && time.Now().Before(s.nextRead) && when == readIfDue {
		return nil
	}
	if !s.known {
		timeout = syncTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// Read the other processes' reports only if they can matter: while messages fail here, and at the first read,
	// because this process may replace one whose circuit breaker was open.
	mayReplaceOpenBreaker := !s.known && g.cfg.Breaker
	all, err := g.cfg.Store.Pauses(ctx, mayReplaceOpenBreaker || g.hasFailures())
	if err != nil {
		return g.readFailed(ctx, err)
	}
	s.warned = false
	g.setOperator(all)
	g.obeyResume(all)
	g.followBreakers(all)
	g.report(ctx)
	s.readAt.Store(new(time.Now()))
	s.unanswered.Store(false)
	s.gaveUp.Store(false)
	s.known = true
	s.nextRead = time.Now().Add(syncInterval)
	return nil
}

// readFailed returns the result of sync after a failed read. The caller holds the lock of g.store.
func (g *Gate) readFailed(ctx context.Context, err error) error {
	s := &g.store
	g.cfg.OnFailure(err)
	if !s.known {
		return err
	}
	s.unanswered.Store(true)
	if isOutage := ctx.Err() != nil || g.cfg.Classify(err) != driver.ClassMessage; !isOutage && !s.warned {
		s.warned = true
		g.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: reading the stored pauses failed: `ackafter pause` and `resume` do not reach this process", slog.Any("error", err))
	}
	if sqlstate.IsDenied(err) || driver.IsSetupError(err) {
		return err
	}
	s.nextRead = time.Now().Add(syncInterval)
	return nil
}

// setOperator finds the operator's pause of this consumer among all stored pauses, and begins or ends the pause
// accordingly.
func (g *Gate) setOperator(all []driver.Pause) {
	var now *driver.Pause
	for i := range all {
		// An operator's pause has no Worker. A row with one is a process's report.
		if all[i].Consumer == g.cfg.Consumer && all[i].Worker == "" {
			now = &all[i]
		}
	}
	g.mu.Lock()
	before := g.operator
	g.operator = now
	switch {
	case before == nil && now != nil:
		g.pauseBegan()
	case before != nil && now == nil:
		g.update()
	}
	g.mu.Unlock()
	switch {
	case before == nil && now != nil:
		g.cfg.Log.Warn("inbox: an operator has paused the consumer", slog.String("note", now.Note))
	case before != nil && now == nil:
		g.cfg.Log.Info("inbox: the operator's pause has ended")
	}
}

// report stores or removes this process's own pause, for `ackafter stats`. It stores no error, which may hold
// personal data. The caller holds the lock of g.store.
func (g *Gate) report(ctx context.Context) {
	g.mu.Lock()
	own := driver.Pause{Consumer: g.cfg.Consumer, Worker: g.cfg.Worker}
	if g.outage.isReported() {
		own.Reason = g.outage.reason
	}
	g.mu.Unlock()
	var err error
	switch s := &g.store; {
	case own.Reason != "" && time.Since(s.reported) >= reportInterval:
		s.reported = time.Now()
		_, err = g.cfg.Store.SavePause(ctx, own, reportLifetime)
	case own.Reason == "" && !s.reported.IsZero():
		s.reported = time.Time{}
		_, err = g.cfg.Store.EndPause(ctx, own)
	}
	if err != nil {
		g.cfg.OnFailure(err)
		g.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "inbox: reporting the pause of this process failed", slog.Any("error", err))
	}
}
