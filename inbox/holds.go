package inbox

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/inbox/internal/lanehold"
	"github.com/ackafter/ackafter/internal/handling/abilities"
	"github.com/ackafter/ackafter/internal/health/heartbeat"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file is a Run's part in holding retried and replayed rows, see package lanehold.

// firstReportWait limits how long the workers wait for the first heartbeat.
const firstReportWait = 5 * time.Second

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
		retry.SleepOrWake(r.receiveCtx, firstReportWait, r.reported)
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
