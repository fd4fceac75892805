package inbox

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/crashguard"
	"github.com/ackafter/ackafter/inbox/internal/deadcopy"
	"github.com/ackafter/ackafter/inbox/internal/job"
	"github.com/ackafter/ackafter/inbox/internal/purger"
	"github.com/ackafter/ackafter/inbox/internal/replaylog"
)

func (r *runner[Tx]) env() job.Env {
	return job.Env{Consumer: r.consumer.name, Worker: r.consumer.cfg.Worker, Log: r.log, DB: r.consumer.store, Gate: r.consumer.gate}
}

func (r *runner[Tx]) newCrashGuard() *crashguard.Guard {
	cfg := r.consumer.cfg
	store := r.consumer.can.CrashCounter
	if store == nil || cfg.Retry.MaxCrashes <= 0 {
		return nil
	}
	return crashguard.New(crashguard.Config{Env: r.env(), Store: store, MaxCrashes: cfg.Retry.MaxCrashes, Workers: cfg.Workers, BatchSize: cfg.BatchSize})
}

// startJobs starts the background jobs, one goroutine each. They end when the stop begins, except for the
// heartbeats. Those end with handlingCtx, after the last handler.
func (r *runner[Tx]) startJobs(handlingCtx context.Context) {
	c := r.consumer
	cfg := r.consumer.cfg
	start := r.goroutines.Go
	start(r.checkAtStart)
	start(func() { c.monitor.Run(r.receiveCtx) })
	start(func() { c.gate.ProbeDatabase(r.receiveCtx, r.probeDatabase) })
	start(func() { c.gate.Watch(r.receiveCtx) })
	start(func() { c.watch.Run(r.receiveCtx) })
	if r.guard != nil {
		start(func() { r.guard.Heartbeat(r.receiveCtx) })
	}
	r.reportNow = job.NewWake()
	start(func() { r.watchState(r.reportNow) })
	if c.can.Parker != nil && cfg.Parking.Poll > 0 {
		r.startPoller()
		if cfg.Parking.DeadRetention > 0 {
			dead := purger.DeadLetters{Env: r.env(), Store: c.can.Parker, Retention: cfg.Parking.DeadRetention, KeepBlocking: c.order().BlockedByDead}
			start(func() { dead.Run(r.receiveCtx) })
		}
	}
	r.holds = c.holdStore()
	r.reported = make(chan struct{})
	if store := c.can.InstanceRecorder; store != nil {
		if r.holds != nil {
			r.barrier.InstanceRecorder = store
			r.barrier.doubts = &c.reportDoubts
			r.barrier.request = r.reportNow
			r.awaitReport = func() { r.barrier.await(r.receiveCtx) }
			store = &r.barrier
		}
		start(func() { r.report(handlingCtx, store) })
	}
	if c.copier != nil && cfg.Parking.Poll > 0 {
		r.copier = deadcopy.New(deadcopy.Config{
			Env: r.env(), Store: c.copier, Publish: c.publishCopies, Interval: cfg.Parking.Poll, Timeout: cfg.AckTimeout,
			OnRound: func(copied, failed int, err error) {
				notify(r.workCtx, cfg.Hooks, OnDeadCopy.OnDeadCopy, DeadCopyEvent{Consumer: c.name, Copied: copied, Failed: failed, Err: err})
			},
		})
		start(func() { r.copier.Run(r.receiveCtx, r.workCtx) })
	}
	if store := c.can.ReplayRecorder; store != nil && cfg.RecordReplays > 0 {
		r.replays = replaylog.New(replaylog.Config{Env: r.env(), Store: store, Interval: cfg.RecordReplays, Retention: cfg.Retention})
		start(func() { r.replays.Run(r.receiveCtx) })
	}
	if c.can.Purger != nil && cfg.Purge.Every > 0 {
		keys := purger.Keys{
			Env: r.env(), Store: c.can.Purger, Every: cfg.Purge.Every, Limit: cfg.Purge.Limit, Grace: cfg.Purge.Grace, MinPause: cfg.Purge.Pause,
			OnBacklog: r.health.notePurge,
			OnStep: func(step driver.PurgeStep, took time.Duration, err error) {
				notify(r.workCtx, cfg.Hooks, OnPurge.OnPurge, PurgeEvent{
					Consumer: c.name, Recorded: step.Marked, Deleted: step.Deleted, Took: took, Left: step.Left && !step.Busy, Err: err,
				})
			},
		}
		start(func() { keys.Run(r.receiveCtx) })
	}
}

func (r *runner[Tx]) probeDatabase() error {
	ctx, cancel := context.WithTimeout(r.receiveCtx, job.ProbeTimeout)
	defer cancel()
	err := r.consumer.store.Check(ctx)
	if job.IsSetupError(err) && r.receiveCtx.Err() == nil {
		r.fail(err)
	}
	if err == nil {
		r.barrier.awaitAfterOutage(r.receiveCtx)
	}
	return err
}
