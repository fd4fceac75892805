package inbox

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/inbox/internal/job"
	"github.com/ackafter/ackafter/inbox/internal/lanehold"
	"github.com/ackafter/ackafter/internal/handling/abilities"
	"github.com/ackafter/ackafter/internal/health/heartbeat"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file is a Run's part in holding retried and replayed rows, see package lanehold.

const (
	// reportWait limits how long the workers wait for a heartbeat.
	reportWait = 5 * time.Second
	// reportRetry is the time between two requests for that heartbeat.
	reportRetry = time.Second
)

// holdStore returns nil if this consumer's rows are never held: its store has no holds, or a retry waits for its only writer anyway.
func (c *Consumer[Tx]) holdStore() lanehold.Store {
	provider, hasHolds := abilities.Find[lanehold.Provider](c.store)
	_, leases := c.store.(intake.Leasing)
	isSerial := c.can.SingleWriter() && !leases
	if !hasHolds || isSerial || c.can.InstanceRecorder == nil {
		return nil
	}
	return lanehold.Of(provider)
}

// watchHolds returns heartbeat.Reporter.Between.
func (r *runner[Tx]) watchHolds(reporter *heartbeat.Reporter) func(context.Context) time.Duration {
	report := func(ctx context.Context, now time.Time) error {
		r.running = intake.NewRunning(now, r.runningLanes())
		return reporter.Amend(ctx, func(i *driver.Instance) {
			stored, _ := intake.Decode(i.Intake)
			stored.Running = r.running
			i.Intake = stored.Encode()
			i.Running = runningKeys(r.consumer.Health().Handlers) // An operator may have erased those of the last heartbeat.
		})
	}
	return lanehold.NewWatcher(r.env(), r.holds, report, func() { r.poller.PollIn(0) }).Step
}

func (r *runner[Tx]) runningLanes() (running []intake.RunningLane) {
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

// awaitFirstReport precedes the first handler, because a retry waits only for the instances that it knows.
func (r *runner[Tx]) awaitFirstReport() {
	if r.holds != nil {
		retry.SleepOrWake(r.receiveCtx, reportWait, r.reported)
	}
}

// reportBarrier repeats awaitFirstReport when the database may no longer know a Run: a new server can lack its
// heartbeats, and after a long outage they have timed out. Its methods may be called concurrently.
type reportBarrier struct {
	driver.InstanceRecorder
	doubts  *atomic.Int64 // Consumer.reportDoubts
	request job.Wake      // asks for a heartbeat

	cleared atomic.Int64              // how many of the doubts need no further wait
	stored  atomic.Pointer[time.Time] // when the last stored heartbeat was sent
}

// SaveInstances clears only the doubts from before its call, because it may still have reached the former server.
func (b *reportBarrier) SaveInstances(ctx context.Context, instances []driver.Instance, sweep bool) error {
	doubts, sent := b.doubts.Load(), time.Now()
	err := b.InstanceRecorder.SaveInstances(ctx, instances, sweep)
	if err == nil {
		b.stored.Store(&sent)
		b.clear(doubts)
	}
	return err
}

func (b *reportBarrier) clear(doubts int64) {
	for old := b.cleared.Load(); old < doubts && !b.cleared.CompareAndSwap(old, doubts); {
		old = b.cleared.Load()
	}
}

// await waits for a heartbeat if there is a new doubt. It does not wait for a Run that has never stored one, as without the grant.
func (b *reportBarrier) await(ctx context.Context) {
	const poll = 5 * time.Millisecond
	doubts := b.doubts.Load()
	if b.cleared.Load() >= doubts || b.stored.Load() == nil {
		return
	}
	defer b.clear(doubts)
	var requested time.Time
	for start := time.Now(); b.cleared.Load() < doubts && time.Since(start) < reportWait; {
		if time.Since(requested) >= reportRetry {
			requested = time.Now()
			b.request.Signal()
		}
		if !retry.Sleep(ctx, poll) {
			return
		}
	}
}

// awaitAfterOutage is await at the end of an outage, which is a doubt if it has outlasted the last heartbeat.
func (b *reportBarrier) awaitAfterOutage(ctx context.Context) {
	if stored := b.stored.Load(); stored != nil && time.Since(*stored) > driver.InstanceTimeout {
		b.doubts.Add(1)
		b.await(ctx)
	}
}

// withHold returns the context in which the store holds a dead letter that it retries.
func (r *runner[Tx]) withHold(ctx context.Context, row *driver.ParkedRecord) context.Context {
	if r.holds == nil || row.Lane == "" {
		return ctx
	}
	plan, err := lanehold.PlanRetry(ctx, r.holds, r.consumer.name, r.consumer.can.SingleWriter())
	if err != nil || plan.Hold == 0 { // Without the reports, nobody would release the row.
		return ctx
	}
	return lanehold.With(ctx, lanehold.Holds{plan.Hold: {row.ID}})
}
