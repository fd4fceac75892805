package inbox

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/loop/lanehold"
	"github.com/ackafter/ackafter/internal/process"
	"github.com/ackafter/ackafter/internal/sourcelink"
)

// heartbeat periodically stores the state of a Run in the database, where the ackafter command, the dashboard and other
// processes read it.
type heartbeat struct{ *runner }

const (
	// reportedKeys is how many keys of running handlers a heartbeat lists at most.
	reportedKeys = 20
	// sampleInterval is the longest time between two updates of a Run's state.
	sampleInterval = 2 * time.Second
)

// watchState starts a loop that recomputes the state of this Run until the stop begins. It runs apart from the
// heartbeats, because those need the database. When a pause or a problem begins or ends, it requests a heartbeat at
// once, because an operator may be waiting to see that change.
func (r heartbeat) watchState(ctx context.Context, owner *sync.WaitGroup) {
	var last driver.WorkState
	cadence.Repeat(ctx, owner, sampleInterval, func() time.Duration {
		h := r.engine.snapshot()
		r.engine.health.retrying.logChange(ctx, r.log, &h)
		state := h.Work.State
		if state != driver.Paused && !workstate.IsTrouble(state) {
			state = ""
		}
		if state != last {
			r.jobs.heartbeatNow.Signal()
		}
		last = state
		return sampleInterval
	})
}

// send stores heartbeats until ctx is canceled. If the consumer can have held rows, which wait for running handlers to
// end (see heldrows.go), it records the Run's stop only when handlingCtx is canceled too, after the last handler.
func (r heartbeat) send(ctx, handlingCtx context.Context) {
	eng := r.engine
	reporter := &health.Heartbeat{
		Store: eng.store, Worker: eng.cfg.Worker, Log: r.log, Package: "inbox", Access: eng.setup.access, DatabaseIsDown: r.env().DatabaseIsDown,
		Failure: r.failure, Changed: r.jobs.heartbeatNow, OnErased: eng.health.forgetErrors,
		Describe: func(ctx context.Context) []driver.Instance { return []driver.Instance{r.describe(ctx)} },
	}
	if r.heldRows == nil {
		reporter.Run(ctx)
		return
	}
	// The barrier wraps the store, so that workers who wait for a heartbeat learn when it is stored.
	reporter.Store = &r.heldRows.barrier
	reporter.Reported = r.heldRows.firstHeartbeat
	reporter.Between = r.watchHolds(reporter)
	reporter.RunAndDrain(ctx, handlingCtx)
}

// describe returns the content of a heartbeat.
func (r heartbeat) describe(ctx context.Context) driver.Instance {
	eng := r.engine
	report := r.intakeReport()
	var partitions []intake.Partitions
	// Describe asks the source for its endpoints and its lag. Through the context, the source also reports the lag of
	// each partition, its rule for lanes and its partitions.
	asking, caughtUp := r.progress.sample(ctx, r.isReading)
	source := health.Describe(intake.AskPartitions(intake.Ask(asking, &report.Source), &partitions), r.src)
	if len(partitions) > 0 {
		report.Partitions = &partitions
	}
	if sourcelink.OngoingErrors(r.health.sourceErr()) {
		source.Lag = -1 // Unknown: the reported lag is from before the failure, or covers only some partitions.
	}
	r.health.endpoints.Store(&source.Endpoints)
	r.health.work.noteLag(source.Lag)
	eng.forgetResolvedFailures(ctx)
	eng.forgetResolvedRetries(ctx)
	h := eng.snapshot()
	i := driver.Instance{Consumer: eng.name, Endpoints: source.Endpoints, Group: source.Group, Lag: source.Lag, Settings: eng.settings()}
	// Do not report a rule for lanes that a delivery has contradicted.
	report.Lanes = r.laneRule.Report(report.Lanes, source.Endpoints)
	i.Intake = report.Encode()
	i.Module = process.Module()
	i.CaughtUp = caughtUp(source.Lag)
	i.ReadingSince = r.progress.tracker.ReadingSince()
	i.InFlight, _ = r.queue.Held()
	i.Pause = workstate.PauseReport(h.pause(PauseOperator) != nil)
	i.Running = runningKeys(h.Handlers)
	workstate.Set(&i, eng.workStatus(&h, r.health, eng.health.retrying.Summary()))
	return i
}

// isReading reports whether the Run takes messages from its source. It does not during the stop, in a pause, or while
// the source fails.
func (r heartbeat) isReading() bool {
	return r.receiveCtx.Err() == nil && !r.engine.gate.Paused() && !sourcelink.OngoingErrors(r.health.sourceErr())
}

// runningKeys returns the keys of the oldest running handlers.
func runningKeys(handlers []RunningHandler) (keys []driver.RunningKey) {
	for _, running := range handlers[:min(len(handlers), reportedKeys)] {
		keys = append(keys, driver.RunningKey{Tenant: running.Tenant, MessageKey: column.Key(running.MessageKey), Since: running.Since})
	}
	return keys
}

// intakeReport describes how this Run receives and orders messages. An operator's replay, repair or retry needs that to
// add messages to the right lanes, which are the sequences of messages that must run in order. The source adds its own
// part later.
func (r heartbeat) intakeReport() *intake.Report {
	cfg := r.engine.cfg
	order := r.engine.order()
	report := &intake.Report{Polls: cfg.Parking.Poll > 0, Unordered: !order.Keep, DeadBlocks: order.BlockedByDead}
	if r.heldRows != nil {
		report.Running = r.heldRows.running
	}
	report.Process = process.ID()
	// A repair needs to know which TakeBack wrappers the process has, and that it obeys the limits on what a repair may
	// send again (Resends). Leases says that the consumer is a pipeline.
	report.TakeBacks = strings.Join(takeBacks.list(), " ")
	report.Resends = true
	report.Leases = r.engine.leases
	if _, isEmpty := r.src.(*emptySource); isEmpty {
		report.Lanes = intake.NoLanes
	}
	switch {
	// Longest is how long one transaction can last after its claim.
	case cfg.HandlerTimeout <= 0:
		report.Longest = time.Hour // Handlers have no time limit, but a held row must not wait for them forever.
	case cfg.BatchTime <= 0:
		report.Longest = time.Duration(cfg.BatchSize)*cfg.HandlerTimeout + idleMargin
	default:
		report.Longest = cfg.BatchTime + cfg.HandlerTimeout + idleMargin
	}
	return report
}

// watchHolds returns the function that runs between two heartbeats. It reports which lanes have a running handler, and
// releases the held rows whose lanes no longer have such a handler.
func (r heartbeat) watchHolds(reporter *health.Heartbeat) func(context.Context) time.Duration {
	report := func(ctx context.Context, now time.Time) error {
		r.heldRows.running = intake.NewRunning(now, r.runningLanes())
		return reporter.Amend(ctx, func(i *driver.Instance) {
			stored, _ := intake.Decode(i.Intake)
			stored.Running = r.heldRows.running
			i.Intake = stored.Encode()
			i.Running = runningKeys(r.engine.snapshot().Handlers) // An operator may have erased the keys that the last heartbeat listed.
		})
	}
	return lanehold.NewWatcher(r.env(), r.heldRows.store, report, func() { r.jobs.poller.PollIn(0) }).Step
}

// runningLanes returns the lanes on which workers are busy, and for how long they have been.
func (r heartbeat) runningLanes() (running []intake.RunningLane) {
	for _, taken := range r.queue.Taken() {
		lane := taken.Value.lane()
		if row := taken.Value.row; row != nil {
			lane = row.Lane
		}
		if lane != "" {
			running = append(running, intake.RunningLane{Lane: column.LaneText(lane), Age: time.Since(taken.Since)})
		}
	}
	return running
}
