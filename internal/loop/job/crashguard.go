package job

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file finds a message that crashes the process.
//
// A crash rolls back the handler's transaction, so that transaction can leave no evidence. The evidence is a mark
// instead: a record that is committed before the handler runs, and removed after it. A mark costs two commits, so few
// messages get one.
//
//  1. After a Run has crashed, the messages that it may have been running are suspects (see crashguard_suspects.go).
//     They get a mark and run concurrently as usual, because an evicted pod must not slow the consumer.
//  2. A suspect that still has that mark was running at a second crash. It is isolated (see
//     crashguard_isolation.go), under a mark of another kind.
//  3. With Config.MaxCrashes marks of that kind left over, it becomes a dead letter.
//
// The guard does not find a message that crashes the process after its handler has returned.

// ErrGuardStopped means that the Run began to stop while a transaction was waiting for an isolated message, or to be isolated.
var ErrGuardStopped = errors.New("stopped while waiting for an isolated message")

// CrashGuardConfig configures a CrashGuard.
type CrashGuardConfig struct {
	Env
	Store driver.CrashCounter
	// MaxCrashes, Workers and BatchSize are the consumer's settings.
	MaxCrashes, Workers, BatchSize int
}

// CrashGuard guards the transactions of one Run. Start and Close may be called on a nil CrashGuard.
// Suspects, RunShared and RunSuspect may be called concurrently.
type CrashGuard struct {
	cfg  CrashGuardConfig
	self driver.RunRecord

	mu        sync.Mutex
	dead      map[string]time.Time // Runs that crashed, and when we noticed
	revived   map[string]bool      // Runs that seemed dead but are alive
	lastCrash time.Time            // when we noticed it; zero: none
	seen      suspicion

	beats heartbeats
}

// NewCrashGuard returns a CrashGuard. Call Start, then StartHeartbeats, and Close at the end.
func NewCrashGuard(cfg CrashGuardConfig) *CrashGuard {
	host, _ := os.Hostname() // Without it, only missing heartbeats show a crash.
	g := &CrashGuard{
		cfg: cfg, dead: map[string]time.Time{}, revived: map[string]bool{}, seen: suspicion{marked: map[string]int{}},
		self: driver.RunRecord{ID: strconv.Itoa(os.Getpid()) + "-" + rand.Text(), Worker: cfg.Worker, Host: host},
	}
	ownRuns.Store(g.self.ID, nil)
	return g
}

// GuardedMessage is the guard's view of a message.
type GuardedMessage struct {
	Claim *driver.Claim
	// Deliveries is the broker's count, from 1; 0 if it does not count.
	Deliveries int
	// InLog says that the message has a position, so that its partition is redelivered in order.
	InLog bool
	// Created is the message's time, or zero.
	Created time.Time
	// Marks belongs to the guard. The caller keeps it with the message, starting from zero.
	Marks *CrashMarks
}

// CrashMarks is what this process knows about the marks of a message.
type CrashMarks struct {
	marked bool
	stale  [markIsolated + 1]int // by kind: marks that we failed to remove, which prove no crash
}

type markKind int

const (
	markRunning  markKind = iota // the message runs beside others (step 1)
	markIsolated                 // the message is isolated (step 2)
)

// of returns the claim under which marks of this kind are counted. Stores count marks by key and fingerprint, so a
// prefix in the fingerprint keeps the two kinds apart.
func (kind markKind) of(c driver.Claim) driver.Claim {
	if kind == markRunning {
		c.Fingerprint = append([]byte("running:"), c.Fingerprint...)
	}
	return c
}

// Suspect is a message that may have been running at a crash, together with the function that runs its transaction.
type Suspect struct {
	GuardedMessage
	// Log has attributes that identify the message.
	Log *slog.Logger
	// Run runs the transaction. If crashed is not nil, it must park the message as a dead letter
	// with that error, and not run the handler.
	Run func(crashed error) error
	// Finished reports, after a successful Run, whether the message will not run again.
	Finished func() bool
}

// RunSuspect commits a mark, calls s.Run, and removes the mark. If an earlier mark shows that the message was running
// at a crash, it is isolated. RunSuspect returns ErrGuardStopped if stop is canceled first, or the store's error if it
// cannot commit a mark.
func (g *CrashGuard) RunSuspect(ctx, stop context.Context, s Suspect) error {
	return g.underMark(ctx, s, markRunning, func(crashes int) error {
		if crashes <= 0 {
			return g.RunShared(stop, func() error { return s.Run(nil) })
		}
		// Two unrelated kills must not make slow messages wait for each other. So they are kept apart only from the
		// third crash on, unless one more crash would make them dead letters.
		apart := crashes > 1 || g.cfg.MaxCrashes == 1
		return isolate(stop, apart, func() error { return g.runIsolated(ctx, s) })
	})
}

// runIsolated does steps 2 and 3 for a suspect.
func (g *CrashGuard) runIsolated(ctx context.Context, s Suspect) error {
	s.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: the process crashed repeatedly with this message in progress: it runs alone for its first seconds")
	return g.underMark(ctx, s, markIsolated, func(crashes int) error {
		if crashes >= g.cfg.MaxCrashes {
			return s.Run(fmt.Errorf("inbox: the process died %d times while this message was isolated", crashes))
		}
		return s.Run(nil)
	})
}

// underMark commits a mark, calls run with the number of marks that crashes have left, and removes the new mark. If the
// message is finished, it removes the older marks too.
func (g *CrashGuard) underMark(ctx context.Context, s Suspect, kind markKind, run func(crashes int) error) error {
	count, err := g.mark(ctx, s, kind)
	if err != nil {
		return err
	}
	if count == 0 {
		return run(0)
	}
	// The new mark shows no crash, and neither do those that this process has failed to remove.
	err = run(count - 1 - s.Marks.stale[kind])
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), heartbeatTimeout)
	defer cancel()
	if err := g.cfg.Store.UnmarkStart(ctx, kind.of(*s.Claim), err == nil && s.Finished()); err != nil {
		s.Marks.stale[kind]++
		s.Log.LogAttrs(ctx, slog.LevelDebug, "inbox: the mark of a message could not be removed", slog.Any("error", err))
	}
	return err
}

// mark commits a mark, and returns how many marks of this kind the message now has. It returns an error after a
// timeout, contention or an outage. After any other failure it returns 0, and the message runs without a mark.
func (g *CrashGuard) mark(ctx context.Context, s Suspect, kind markKind) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, StatementTimeout)
	defer cancel()
	count, err := g.cfg.Store.MarkStart(ctx, kind.of(*s.Claim))
	switch {
	case err == nil && count > 0 && !s.Marks.marked:
		s.Marks.marked = true
		g.noteMarked(&s.GuardedMessage)
	case err == nil:
	case ctx.Err() != nil && !errors.Is(err, ctx.Err()):
		return 0, fmt.Errorf("%w: %w", ctx.Err(), err)
	case ctx.Err() != nil, errors.Is(err, driver.ErrInFlight), g.cfg.DB.Classify(err) != driver.ClassMessage:
		return 0, err
	default:
		s.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: the start of a message could not be marked", slog.Any("error", err))
		return 0, nil
	}
	return count, nil
}
