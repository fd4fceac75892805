package inbox

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/failover"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/loop/job"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/sourcelink"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// engine holds the components of one consumer, which all its calls of Run, Process and Park share. Its fields do not
// change after New, and each component synchronizes its own state.
type engine struct {
	*definition
	keys       *deriver    // derives the keys of messages
	setup      *startup    // checks the tables and registers the consumer
	gate       *pause.Gate // lets handlers start, unless the consumer is paused or over its rate limit
	policy     *retryPolicy
	report     *reporter
	health     *healthTracker
	checker    *checker
	attendance *attendance // finds out whether any process runs parked messages

	// These belong to optional features.
	watch          *failover.Watch         // notices commits that the database has lost; nil under LostCommitsIgnore
	sequences      *health.Sequences       // notices PostgreSQL sequences that are behind their tables
	responses      *health.ResponseCounter // of the consumer's webhook endpoints
	afterCommit    handling.AfterCommitRunner
	unusedTx       handling.UnusedTxWatch
	lateRequests   lateRequests
	pollers        sync.Map     // its keys are the *job.RetryPoller of each Run
	heartbeatEpoch atomic.Int64 // raised when handlers have to wait for a new heartbeat; see heartbeatBarrier
}

func newEngine(def *definition) *engine {
	eng := &engine{
		definition: def, keys: &deriver{def, column.ChangeTo(def.key.Definition())},
		health: new(healthTracker), sequences: health.NewSequences(def.store.Checkpoints()),
	}
	access := new(health.Access)
	eng.report = &reporter{def, eng.health}
	eng.gate = eng.newGate(access)
	eng.watch = eng.newWatch(access)
	eng.policy = &retryPolicy{def, eng.gate, eng.health, eng.report}
	eng.attendance = &attendance{definition: def, health: eng.health}
	eng.setup = &startup{definition: def, keys: eng.keys, gate: eng.gate, watch: eng.watch, access: access, check: health.NewStartCheck()}
	eng.setup.registration = eng.setup.newRegistration()
	eng.checker = &checker{definition: def, setup: eng.setup, health: eng.health, watch: eng.watch, sequences: eng.sequences}
	eng.checker.monitor = eng.checker.newMonitor()
	return eng
}

// newGate returns the component that pauses the consumer. access gets its database errors, to notice a revoked
// privilege.
func (eng *engine) newGate(access *health.Access) *pause.Gate {
	return pause.New(pause.Config{
		Consumer: eng.name, Worker: eng.cfg.Worker, Log: eng.cfg.Logger.With(slog.String("consumer", eng.name)), OnDatabase: eng.report.onPause,
		Store: eng.store, Classify: eng.store.Classify, Breaker: eng.cfg.CircuitBreaker, Rate: eng.cfg.RateLimit,
		HandlersRun: eng.health.handlersRun, OnFailure: access.Note,
	})
}

// newWatch returns the component that notices lost commits, or nil under LostCommitsIgnore.
func (eng *engine) newWatch(access *health.Access) *failover.Watch {
	if eng.cfg.OnLostCommits == LostCommitsIgnore {
		return nil
	}
	return failover.New(failover.Config{
		Consumer: eng.name, Worker: eng.cfg.Worker, Log: eng.cfg.Logger.With(slog.String("consumer", eng.name)), DB: eng.store, Gate: eng.gate,
		OnFailure: access.Note,
		Store:     eng.store.Checkpoints(), Peeker: eng.store, Instances: eng.store.Instances,
		Rewind: eng.cfg.OnLostCommits != LostCommitsReport, Retention: eng.cfg.Retention, Embedded: eng.store.SingleWriter(),
		OnChange: eng.followNewServer, OnStep: eng.sequences.Poll,
	})
}

// followNewServer is called after a database failover. The new server may lack this process's heartbeat, and its
// sequences and leases may be outdated.
func (eng *engine) followNewServer() {
	eng.heartbeatEpoch.Add(1)
	eng.sequences.Invalidate()
	eng.releaseStaleLeases()
}

// releaseStaleLeases releases leases on parked messages that this process had already finished with. A failover can
// bring such leases back, and the messages would then wait until they expire.
func (eng *engine) releaseStaleLeases() {
	if eng.cfg.OnLostCommits == LostCommitsReport {
		return // An operator may want to look at a pipeline's runs before they are repeated.
	}
	for poller := range eng.pollers.Range {
		poller.(*job.RetryPoller).ReleaseStale(eng.store.Checkpoints().Leases)
	}
}

// noteForFailover remembers a committed message, so that it can be read again if the database loses the commit. A
// message from the parked table does not need that, because a lost commit also restores its parked row.
func (eng *engine) noteForFailover(t *task) {
	if t.fromParked() {
		return
	}
	// If a failover has made the consumer read this message again, it may now have run twice. Reread checks that.
	if foundNoKey := t.result.outcome != Replay && t.result.outcome != Filtered; foundNoKey {
		eng.watch.Reread(t.message, t.result.outcome == OutsideWindow)
	}
	// Tell the watch which row it should later find under the key, to verify the commit. A parked row serves only if
	// the message has one valid key that no other event uses.
	isParked := t.result.reason != ""
	hasOwnKey := t.hasKey() && t.previous == nil && t.result.reason != ReasonConflict
	claim := t.claim
	claim.Source = t.message.Source // The claim of a replayed copy names the original's source, but the copy is what has to be read again.
	switch {
	case isParked && hasOwnKey:
		eng.watch.Committed(&claim, failover.ParkedRow)
	case isParked:
		eng.watch.Committed(&claim, failover.NoEvidence)
	case t.result.outcome == FirstAttempt:
		eng.watch.Committed(&claim, failover.DoneKey)
	}
}

// snapshot implements Consumer.Health.
func (eng *engine) snapshot() Health {
	h := Health{Consumer: eng.name, OutsideWindow: eng.health.outside.Sources(), Losses: eng.watch.Losses(), LaggingSequences: eng.sequences.Lagging()}
	h.Rejected = eng.setup.registration.Rejection()
	database := eng.checker.monitor.State()
	h.RestrictedTables = database.Restricted
	h.VacuumHold = (*VacuumHold)(database.Hold)
	bound := eng.cfg.HandlerTimeout
	if bound <= 0 {
		bound = stuckAfter
	}
	runs := eng.health.fill(&h, bound, eng.setup.check.Passed())
	if since, cause := eng.gate.Database(); cause != nil && h.Runs > 0 {
		h.Paused = true
		h.PausedSince = since
		h.PauseErr = cause
		h.Pauses = []Pause{{Consumer: eng.name, Worker: eng.cfg.Worker, Reason: PauseDatabase, Note: cause.Error(), Since: since}}
	}
	h.Pauses = append(h.Pauses, eng.gate.Pauses()...)
	h.PauseNearWindow = slices.ContainsFunc(h.Pauses, eng.isNearWindow)
	h.AtConnectionLimit = eng.gate.RecentlyAtLimit()
	h.MessagesLost = errors.Is(h.SourceErr, sourcelink.ErrSurvivedLoss)
	for _, endpoint := range eng.responses.Health() {
		h.HTTP = append(h.HTTP, EndpointHealth(endpoint))
	}
	failing := eng.health.failures.Streak(failingReason)
	h.FailingMessages = failing.Messages
	retrying := eng.health.retrying.Summary()
	h.RetryingMessages = retrying.Messages
	if h.State == StateIdle {
		h.Work = failing.WorkStatus
	}
	for _, r := range runs {
		h.Work = workstate.Worse(h.Work, eng.workStatus(&h, r, retrying))
	}
	return h
}

// isNearWindow reports whether p has lasted for at least half of Config.Retention.
func (eng *engine) isNearWindow(p Pause) bool {
	return eng.cfg.Retention > 0 && time.Since(p.Since) >= eng.cfg.Retention/2
}

// workStatus updates and returns the state of a Run, such as working, lagging or stuck.
func (eng *engine) workStatus(h *Health, r *runHealth, retrying workstate.RetrySummary) driver.WorkStatus {
	progress, slowest := eng.health.progress()
	s := workSample{
		health: h, sourceErr: r.sourceErr(), progress: progress, paused: eng.gate.Paused(), patience: max(workstate.LongWait, 2*slowest),
		failing: eng.health.failures.Streak(failingReason), retrying: retrying,
	}
	// Under a low rate limit, allow the time of two messages. The cap keeps the duration from overflowing.
	if eng.cfg.RateLimit > 0 {
		s.patience = max(s.patience, time.Duration(min(2/eng.cfg.RateLimit, 1e9)*float64(time.Second)))
	}
	s.oldest, _ = r.queue.Oldest()
	for _, running := range h.Handlers {
		s.oldest = timestamp.Earliest(s.oldest, running.Since)
		if running.Stuck {
			s.overdue = timestamp.Earliest(s.overdue, running.Since)
		}
	}
	s.patience += eng.health.allowedRunTime(h.Handlers)
	return r.work.next(&s)
}

// forgetResolvedFailures ends the state driver.Failing, in which every message fails, when an operator has discarded
// the failed messages, or another process has handled them.
func (eng *engine) forgetResolvedFailures(ctx context.Context) {
	unresolved := func(g driver.ParkedGroup) bool { return g.State != driver.ParkedDiscarded }
	keys := eng.health.failures.ParkedMessages()
	for _, key := range keys {
		groups, err := eng.store.GroupParked(ctx, driver.ParkedFilter{Consumer: eng.name, Tenant: key.Tenant, MessageKey: key.MessageKey})
		if err != nil || slices.ContainsFunc(groups, unresolved) {
			return // The next heartbeat looks again.
		}
	}
	eng.health.failures.Resolved(keys)
}

// forgetResolvedRetries stops counting parked messages in Health.RetryingMessages once the database has none that waits
// for a retry. An operator has then discarded them, or another process has handled them.
func (eng *engine) forgetResolvedRetries(ctx context.Context) {
	if eng.health.retrying.Summary().Messages == 0 {
		return
	}
	asked := time.Now()
	rows, err := eng.store.ListParked(ctx, driver.ParkedFilter{Consumer: eng.name, State: driver.ParkedRetry, Limit: 1})
	if err == nil && len(rows) == 0 {
		eng.health.retrying.ForgetParked(asked)
	}
}
