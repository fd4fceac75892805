package failover

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/job"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// saveInterval is the time between two checkpoints while offsets move.
	saveInterval = time.Second
	// checkInterval is the time between two checkpoints while no offset moves, and between two reads of an idle
	// process.
	checkInterval = 5 * time.Second
	// stopTimeout is how long the database may delay the end of a Run.
	stopTimeout = 2 * time.Second
)

// Config configures a Watch.
type Config struct {
	job.Env
	Store  driver.Checkpoints
	Peeker driver.Peeker
	// Instances is driver.InstanceRecorder.Instances.
	Instances func(ctx context.Context, consumer string) ([]driver.Instance, error)
	// Rewind makes partitions continue at their checkpoints. Otherwise a loss is only reported.
	Rewind bool
	// Retention is how long the consumer keeps a key, or 0 for ever.
	Retention time.Duration
	// Embedded means that the database has no server that could fail over, as with SQLite. The Watch then only keeps
	// the checkpoints of Kafka partitions.
	Embedded bool
	// OnChange is called after the database was restarted or replaced. It must not block.
	OnChange func()
	// OnStep is called by Run about once a second, unless the database is down.
	OnStep func(context.Context)
}

// Watch notices when the database of one consumer has lost commits. It stores checkpoints, which say how far the
// process and its Kafka partitions have got, and after a change of the server it reconciles: it rewinds the partitions
// to their checkpoints and reports the loss. Its methods may be called concurrently. A nil *Watch does nothing.
type Watch struct {
	cfg      Config
	name     string // of the process's checkpoint
	database string // set by Start
	started  time.Time
	wake     job.Wake
	runs     atomic.Int32
	on       atomic.Bool // the checkpoints have been read once

	servers servers
	commits commits
	sources sources
	reports reports

	// lock protects the fields below, and is held during calls of the store.
	lock       *semaphore.Weighted
	saved      int64  // the process's checkpoint; 0: none
	firstSaved int64  // the first value of saved
	primary    string // the server on which the checkpoints were last read
	checkedAt  time.Time
	swept      bool
	origins    map[string]origin  // by the name of a checkpoint
	acked      map[string]lastAck // by the source of each partition that this process has had
	failures   job.FailureLog
}

// New returns a Watch. It does not use the database.
func New(cfg Config) *Watch {
	return &Watch{
		cfg: cfg, name: driver.ProcessPrefix + rand.Text(), started: time.Now(), wake: job.NewWake(), lock: semaphore.NewWeighted(1),
		origins: map[string]origin{}, acked: map[string]lastAck{},
		failures: job.FailureLog{
			Failed:    "inbox: storing checkpoints failed: newly assigned Kafka partitions wait",
			Recovered: "inbox: storing checkpoints works again",
		},
	}
}

// now returns the microseconds since 1970 on a clock that never goes back.
func (w *Watch) now() int64 { return w.started.Add(time.Since(w.started)).UnixMicro() }

// Start reads the server's identity and the stored reports. Call it before the consumer's first transaction. If it
// fails, Run tries again. database is driver.Registration.Identity.
func (w *Watch) Start(ctx context.Context, database string) {
	if w != nil {
		w.database = database
		_ = w.withLock(ctx, w.turnOn) // withLock logs the error.
	}
}

// Run stores and checks the checkpoints until ctx is canceled. Each Run of the consumer calls it.
func (w *Watch) Run(ctx context.Context) {
	if w == nil {
		return
	}
	w.runs.Add(1)
	defer w.runs.Add(-1)
	defer w.checkAtStop(ctx)
	for w.cfg.WaitForDatabase(ctx) {
		tick := cadence.Next(time.Now(), saveInterval)
		_ = w.withLock(ctx, w.step) // withLock logs the error.
		w.cfg.OnStep(ctx)
		if !retry.SleepOrWake(ctx, time.Until(tick), w.wake) {
			return
		}
	}
}

// checkAtStop checks the server once more when a Run ends. It is the last chance to notice a change that no
// transaction's fence has seen, as can happen behind a pooler.
func (w *Watch) checkAtStop(ctx context.Context) {
	if w.commits.latest() == 0 || w.cfg.DatabaseIsDown() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	_ = w.withLock(ctx, func(ctx context.Context) error { // The error is logged.
		if err := w.check(ctx); err != nil {
			return err
		}
		return w.followChange(ctx)
	})
}

// Fence returns the check that keeps one transaction from beginning on a changed server, or nil if it needs none. If
// the server has already changed, Fence first reconciles. The pending deliveries of rewound partitions are then lost,
// and will be delivered again.
func (w *Watch) Fence(ctx context.Context) (driver.Fence, error) {
	if w == nil || w.cfg.Embedded {
		return nil, nil
	}
	// Without a Run, no goroutine keeps the reports up to date, so an occasional transaction does.
	if w.runs.Load() == 0 && w.reports.takeRefresh() {
		_ = w.withLock(ctx, w.check) // withLock logs the error.
	}
	for w.on.Load() {
		if changes, reconciled := w.servers.status(); reconciled {
			return w.servers.fence(changes), nil
		}
		if err := w.withLock(ctx, w.followChange); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// Committed records a message that this process has handled or parked. After a change of the server, the Watch looks up
// a sample of these messages to find lost commits. evidence says which row it should find.
func (w *Watch) Committed(claim *driver.Claim, evidence Evidence) {
	if w != nil && w.on.Load() && !w.cfg.Embedded {
		w.commits.add(w.now, claim, evidence)
	}
}

// Losses returns the consumer's reports, oldest first.
func (w *Watch) Losses() []driver.Loss {
	if w == nil {
		return nil
	}
	return w.reports.list()
}

// withLock calls work under w.lock, with a timeout. It logs a failure of work, unless the database is unavailable.
func (w *Watch) withLock(ctx context.Context, work func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, job.PollTimeout)
	defer cancel()
	if err := w.lock.Acquire(limited, 1); err != nil {
		return err
	}
	defer w.lock.Release(1)
	err := work(limited)
	if err == nil {
		return nil
	}
	w.servers.forgetPeers()
	if w.cfg.DB.Classify(err) != driver.ClassUnavailable { // The consumer reports an outage.
		w.failures.Note(ctx, w.cfg.Env, err)
	}
	return err
}

// succeeded records that a save or a check has done all that was due.
func (w *Watch) succeeded(ctx context.Context) {
	w.checkedAt = time.Now()
	w.failures.Note(ctx, w.cfg.Env, nil)
}

// isRejection reports whether err comes from a working database that has rejected the call. It also passes err to
// Config.OnFailure, in case a privilege was revoked.
func (w *Watch) isRejection(ctx context.Context, err error) bool {
	w.cfg.Failed(err)
	return err != nil && ctx.Err() == nil && w.cfg.DB.Classify(err) == driver.ClassMessage
}

// turnOn reads the identity of the server, with which later ones are compared, and the stored reports.
func (w *Watch) turnOn(ctx context.Context) error {
	state, err := w.cfg.Store.ReadPrimary(ctx, []string{w.name})
	if err != nil {
		return err
	}
	w.servers.reset(state.Server)
	w.primary = state.Server
	w.on.Store(true)
	return w.readReports(ctx, w.cfg.Store.Losses)
}
