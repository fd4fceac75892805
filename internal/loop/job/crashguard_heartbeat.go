package job

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file has the heartbeats by which a CrashGuard notices that another Run of the consumer has crashed. A Run
// deletes its record when it stops cleanly, so a record whose heartbeats have ended shows a crash.
// The type CrashGuard is declared in crashguard.go.

const (
	heartbeatInterval = 10 * time.Second
	heartbeatTimeout  = 5 * time.Second
	// deadAfter is how long a Run may go without a heartbeat before it counts as crashed.
	deadAfter = 3 * heartbeatInterval
)

// heartbeats is what a CrashGuard remembers from one heartbeat to the next. Only the heartbeat uses it, so it needs no
// lock.
type heartbeats struct {
	registered bool      // a heartbeat has succeeded, or the stop has interrupted one that may have
	failing    bool      // the log says that heartbeats fail
	kept       []string  // crashed Runs whose records stay until the stop; see suspicion.passedOver
	trustAfter time.Time // before then, the age of other heartbeats means nothing
}

// ownRuns holds the ids of this process's Runs.
var ownRuns sync.Map

// Start records the first heartbeat and looks for crashed Runs. Call it before receiving messages.
func (g *CrashGuard) Start(ctx context.Context) {
	if g != nil {
		g.beat(ctx)
	}
}

// StartHeartbeats starts a loop of owner that records that this Run is alive, until ctx is canceled.
func (g *CrashGuard) StartHeartbeats(ctx context.Context, owner *sync.WaitGroup) {
	cadence.Repeat(ctx, owner, cadence.Until(heartbeatInterval), func() time.Duration {
		g.beat(cadence.Periodic(ctx, heartbeatInterval))
		return cadence.Until(heartbeatInterval)
	})
}

// Close records that this Run has stopped cleanly, even if ctx is canceled.
func (g *CrashGuard) Close(ctx context.Context) {
	if g == nil {
		return
	}
	defer ownRuns.Delete(g.self.ID)
	if !g.beats.registered || g.cfg.DatabaseIsDown() {
		return // An unavailable database must not delay the stop.
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), heartbeatTimeout)
	defer cancel()
	if err := g.cfg.Store.EndRuns(ctx, g.cfg.Consumer, append(g.beats.kept, g.self.ID)...); err != nil {
		g.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: the stop could not be recorded: the next run will treat it as a crash", slog.Any("error", err))
	}
}

// beat records one heartbeat and checks those of the other Runs.
func (g *CrashGuard) beat(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	runs, err := g.cfg.Store.Beat(ctx, g.cfg.Consumer, g.self)
	if err != nil {
		g.beats.registered = g.beats.registered || errors.Is(ctx.Err(), context.Canceled)
		// The loop itself logs an outage.
		if ctx.Err() == nil && g.cfg.DB.Classify(err) == driver.ClassMessage && !g.beats.failing {
			g.beats.failing = true
			g.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: the heartbeat failed: a message that crashes the process may go undetected", slog.Any("error", err))
		}
		return
	}
	// If our own heartbeat was late, the database was probably down: do not declare other Runs
	// dead yet.
	onTime := func(run driver.RunRecord) bool { return run.ID == g.self.ID && run.Age <= 2*heartbeatInterval }
	if g.beats.registered && !slices.ContainsFunc(runs, onTime) {
		g.beats.trustAfter = time.Now().Add(deadAfter)
	}
	g.beats.registered = true
	g.beats.failing = false
	if obsolete := g.findCrashed(ctx, runs); len(obsolete) > 0 {
		if err := g.cfg.Store.EndRuns(ctx, g.cfg.Consumer, obsolete...); err != nil {
			g.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "inbox: the records of crashed runs could not be deleted", slog.Any("error", err))
		}
	}
}

// findCrashed updates g.dead. It returns the Runs that crashed so long ago that every other Run has
// noticed.
func (g *CrashGuard) findCrashed(ctx context.Context, runs []driver.RunRecord) (obsolete []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	g.beats.kept = nil
	for _, run := range runs {
		noticed, known := g.dead[run.ID]
		switch {
		case run.ID == g.self.ID:
		case known && run.Age+heartbeatInterval/2 < now.Sub(noticed):
			// The Run has sent a heartbeat since we declared it dead. It was only suspended, or it is on another host
			// with our host name.
			delete(g.dead, run.ID)
			g.revived[run.ID] = true
			if len(g.dead) == 0 {
				g.lastCrash = time.Time{}
			}
		case known && min(run.Age, now.Sub(noticed)) <= 2*deadAfter: // Other Runs have yet to notice it.
		case known && g.seen.passedOver && now.Sub(noticed) <= suspectFor:
			g.beats.kept = append(g.beats.kept, run.ID)
		case known:
			obsolete = append(obsolete, run.ID)
		case run.Age > deadAfter && !now.Before(g.beats.trustAfter), g.processIsGone(run):
			g.dead[run.ID] = now
			g.lastCrash = now
			clear(g.seen.marked)
			g.seen.oldest = nil
			g.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: an earlier run crashed: the messages that it may have been running are watched for another crash",
				slog.String("run", run.ID), slog.String("worker", run.Worker), slog.Duration("last_sign_of_life", run.Age))
		}
	}
	// Forget the Runs whose rows are gone, so that only recent crashes count.
	maps.DeleteFunc(g.dead, func(id string, _ time.Time) bool {
		return !slices.ContainsFunc(runs, func(run driver.RunRecord) bool { return run.ID == id })
	})
	g.seen.passedOver = g.seen.passedOver && len(g.dead) > 0
	return obsolete
}

// processIsGone reports whether run was on this host and its process has ended. The caller holds g.mu.
func (g *CrashGuard) processIsGone(run driver.RunRecord) bool {
	text, _, ok := strings.Cut(run.ID, "-")
	pid, err := strconv.Atoi(text)
	if !ok || err != nil || pid <= 0 || run.Host == "" || run.Host != g.self.Host || g.revived[run.ID] {
		return false
	}
	if pid == os.Getpid() {
		// A restarted container often has the same host name and process id.
		_, ours := ownRuns.Load(run.ID)
		return !ours
	}
	process, err := os.FindProcess(pid)
	if err != nil {
		return true
	}
	defer func() { _ = process.Release() }()
	// Signal 0 only tests whether the process exists.
	return errors.Is(process.Signal(syscall.Signal(0)), os.ErrProcessDone)
}
