package ackafter

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cron"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/registration"
	"github.com/ackafter/ackafter/internal/relaylink"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/schema/tables"
)

// This file adds schedules to an App. Package internal/cron makes their slots. The type App is declared in app.go.

// CronConfig configures a schedule. A nil *CronConfig selects all defaults.
type CronConfig struct {
	// From is the time from which a changed expression or zone applies. The stored one makes the slots before it. Without From,
	// or if a slot has run since that time, a change makes Run fail with an inbox.ErrRegistration that proposes a value.
	// It can stay in the program afterwards. A new schedule has no slot before From. Default: zero.
	From time.Time

	// LatestOnly runs only the latest of the slots that were missed in a stop or a pause, or that have waited for a slow or failing
	// slot. A slot that has not started is dropped or skipped when the next slot is due. So is a dead letter that is retried
	// after that, but a repair runs any slot. Default: false, so all missed slots run.
	LatestOnly bool

	// Inbox configures the consumer that runs the slots, such as its Retry, and the Retention for which a slot can be repaired.
	// Tenant, PreviousKey, Parking.Unordered and Parking.OnDead must be unset. Default: the defaults of inbox.Config.
	Inbox *inbox.Config
}

// Cron adds a schedule to the App. Each time that the expression matches in the zone is a slot. Run runs handler exactly once for
// each slot, in a transaction of its own, in any process that has a schedule of this name.
//
// A slot runs as a keyed job of that name, with its retries, dead letters and pauses. Its key is its time in UTC, such as
// "2027-02-01T05:00:00Z". Slots run in order, and pass one that is a dead letter. A first start runs no past slot, but the slots
// that are missed later all run. The schedule is stored, and ends only with "ackafter consumer retire".
//
// expression has five fields, for the minute, hour, day, month and weekday, or is one of @hourly, @daily, @weekly, @monthly and
// @yearly. The day may be L, for the last of the month. If neither the day nor the weekday begins with a *, either may match.
// Otherwise both must. zone is time.UTC or comes from time.LoadLocation, and the handler gets the slot in that zone. See
// CronConfig.From for a change of either. A process whose expression is an earlier one of the schedule starts, and follows the
// stored change.
//
// When the clocks change, an expression for every hour follows them, so an hourly schedule runs 23 or 25 times that day. Any
// other expression runs once for each of its times: at the change if the clocks skip that time, or at its first occurrence
// if they repeat it. Times that the clocks skip together share one slot.
func (a *App[Tx]) Cron(name, expression string, zone *time.Location, handler func(ctx context.Context, tx Tx, slot time.Time) error, cfg *CronConfig) {
	c := copyOf(cfg)
	declared, err := cron.Declare(name, expression, zone, cron.Options{From: c.From, LatestOnly: c.LatestOnly})
	job := slotJob
	job.Inbox = new(copyOf(c.Inbox))
	job.Inbox.Retention = cmp.Or(job.Inbox.Retention, inbox.DefaultRetention)
	p := &part{kind: kindSchedule, name: name, uses: tables.Outbox | tables.Cron}
	start := func(ctx context.Context, source broker.Source) error {
		return a.startSchedule(ctx, p, declared, source)
	}
	a.addJob(p, &job, start, func(in *inbox.Config) (consumer, error) {
		err := cmp.Or(err, mistakeIf(handler == nil, "handler: must not be nil (CronTakeBack returns nil for an invalid name)"),
			mistakeIf(in.PreviousKey != nil, "config: Inbox.PreviousKey: must be nil, because the key is always the slot"),
			mistakeIf(in.Parking.Unordered || in.Parking.OnDead == inbox.DeadBlock,
				"config: Inbox.Parking: Unordered and OnDead must be unset, because slots run in order and pass a dead one"))
		if err != nil {
			return nil, err
		}
		if c.LatestOnly {
			return inbox.New(a.store, name, slotKey, withSlot(a.ifLatest(handler)), in)
		}
		return inbox.New(a.store, name, slotKey, withSlot(handler), in)
	})
}

// ifLatest skips a slot that has a successor before its first attempt. The scheduler deletes only the slots that are still in the
// outbox, and not those that the consumer has parked or holds in memory. A slot that has failed keeps its retries, so that a
// handler which always fails still makes dead letters.
func (a *App[Tx]) ifLatest(handler func(context.Context, Tx, time.Time) error) func(context.Context, Tx, time.Time) error {
	return func(ctx context.Context, tx Tx, slot time.Time) error {
		if m, isSlot := ctx.Value(slotMessage{}).(*inbox.Message); isSlot && m.Attempt == 1 {
			if _, isRepair := m.Headers.Get(handling.HeaderRepaired); !isRepair && a.scheduler.HasSlotAfter(m.Consumer, slot) {
				return inbox.Skip("a later slot is due")
			}
		}
		return handler(ctx, tx, slot)
	}
}

// slotJob is the job of every schedule. All slots share one lane.
var slotJob = JobConfig[cron.Slot]{Key: cron.Key, Lane: func(cron.Slot) string { return "slots" }}

// slotKey is the key function of a schedule's consumer. A slot never recurs, however short the window is.
var slotKey = driver.JobKey{Func: cron.Key, Tenancy: driver.WithoutTenants}

// slotMessage is the context key of a slot's message, which ifLatest and CronTakeBack need.
type slotMessage struct{}

// withSlot decodes a job's slot for handler.
func withSlot[Tx any](handler func(context.Context, Tx, time.Time) error) inbox.Handler[Tx] {
	if handler == nil {
		return nil
	}
	return withArgs(func(ctx context.Context, tx Tx, m *inbox.Message, args cron.Slot) error {
		slot, err := args.Time()
		if err != nil {
			return fmt.Errorf("ackafter: the zone of the slot: %w", err)
		}
		return handler(context.WithValue(ctx, slotMessage{}, m), tx, slot)
	})
}

// CronTakeBack is TakeBack for the handler of a schedule.
func CronTakeBack[Tx any](
	name string, takeBack, handler func(ctx context.Context, tx Tx, slot time.Time) error,
) func(ctx context.Context, tx Tx, slot time.Time) error {
	both := inbox.TakeBack(name, withSlot(takeBack), withSlot(handler))
	if both == nil {
		return nil
	}
	return func(ctx context.Context, tx Tx, slot time.Time) error {
		if m, isSlot := ctx.Value(slotMessage{}).(*inbox.Message); isSlot {
			return both(ctx, tx, m)
		}
		return handler(ctx, tx, slot) // The program has called the handler itself.
	}
}

// addScheduler lets the relay's part make the slots, if the App has a schedule. Under a test harness, only the harness makes
// them. The caller holds a.mu.
func (a *App[Tx]) addScheduler() {
	if !slices.ContainsFunc(a.parts, func(p *part) bool { return p.kind == kindSchedule }) {
		return
	}
	link := relaylink.Of(a.outbox)
	cfg := cron.Config{Store: a.store.Schedules(), Log: a.cfg.Logger, Added: link.Wake}
	cfg.Job = func(name string, slot cron.Slot) (driver.OutboxRecord, error) {
		job, err := slotJob.newJob(name, slot)
		if err != nil {
			return driver.OutboxRecord{}, err
		}
		return link.JobRow(job)
	}
	if a.harness != nil {
		cfg.Clock = a.harness.Now
	}
	a.scheduler = cron.NewScheduler(cfg)
	if a.harness == nil {
		relay := a.parts[slices.IndexFunc(a.parts, func(p *part) bool { return p.kind == kindOutbox })]
		relay.loops = append(relay.loops, a.scheduler.Run)
	}
}

// startSchedule stores a schedule, before its consumer gets a job. It first makes the checks of that consumer's start, so that a
// rejected process neither adds nor changes a schedule. It waits while the database is unavailable.
func (a *App[Tx]) startSchedule(ctx context.Context, p *part, declared *cron.Declaration, source broker.Source) error {
	start := func() error {
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		if err := health.CheckStart(ctx, a.store, p.uses); err != nil {
			return err
		}
		return registration.Of(p.consumer).Admit(ctx, registration.OfSource(health.Describe(ctx, source)))
	}
	for backoff := (retry.Backoff{Most: 5 * time.Second}); ; {
		err := start()
		if err == nil {
			err = a.scheduler.Start(ctx, declared)
		}
		if err == nil || driver.IsSetupError(err) {
			return err
		}
		if backoff.Tries() == 0 && ctx.Err() == nil {
			a.cfg.Logger.WarnContext(ctx, "ackafter: starting a schedule failed; retrying", slog.String("schedule", p.name), slog.Any("error", err))
		}
		if !backoff.Sleep(ctx) {
			return ctx.Err()
		}
	}
}
