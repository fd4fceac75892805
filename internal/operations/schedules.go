package operations

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cron"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file reads the schedules of App.Cron. The type Admin is declared in admin.go.

// overdueAfter is how long a schedule's next slot may be due without getting a job.
const overdueAfter = time.Minute

// Schedule is the state of a schedule. A slot is a time at which it runs.
type Schedule struct {
	Name string
	// Expression and Zone make the next slot.
	Expression, Zone string
	// LastSlot is the last slot that has got a job, or zero. That job may not have run yet.
	LastSlot, NextSlot time.Time
	// Change is the version that will replace Expression and Zone, or nil.
	Change *driver.ScheduleVersion
	// Overdue means that NextSlot has been due for over a minute without getting a job.
	Overdue bool
}

// Schedules returns the schedule with a name, or for an empty name all by name. Unless such a schedule has run, it needs no
// privilege for their table.
func (a *Admin) Schedules(ctx context.Context, name string) (all []Schedule, err error) {
	consumers, err := a.Consumers(ctx)
	if !slices.ContainsFunc(consumers, func(c Consumer) bool {
		return c.KeyDefinition == cron.Key.Definition() && c.Name == cmp.Or(name, c.Name)
	}) {
		return nil, err
	}
	stored, now, err := a.store.Schedules().List(ctx)
	if err != nil {
		return nil, err
	}
	if a.cfg.Clock != nil {
		now = a.cfg.Clock()
	}
	for i := range stored {
		s := &stored[i]
		if s.Name != cmp.Or(name, s.Name) {
			continue
		}
		current, change := cron.Current(s)
		all = append(all, Schedule{
			Name: s.Name, Expression: current.Expression, Zone: current.Zone, LastSlot: s.LastSlot, NextSlot: s.NextSlot,
			Change: change, Overdue: now.Sub(s.NextSlot) > overdueAfter,
		})
	}
	return all, nil
}

func (r *statsReader) readSchedules(ctx context.Context) (err error) {
	r.stats.Schedules, err = r.admin.Schedules(ctx, r.only)
	return err
}

// scheduleFindings reports the overdue schedules. An empty name means all. It reports nothing to a role that may not read
// them, because a service without schedules can share the tables with one that has some.
func (a *Admin) scheduleFindings(ctx context.Context, name string) (found []inbox.Finding, err error) {
	all, err := a.Schedules(ctx, name)
	if sqlstate.IsDenied(err) {
		return nil, nil
	}
	for _, s := range all {
		if !s.Overdue {
			continue
		}
		found = append(found, inbox.Finding{
			Code: "schedule_overdue", Severity: inbox.SeverityWarning, Setting: "schedule " + s.Name, Value: "due since " + s.NextSlot.UTC().Format(time.RFC3339),
			Meaning: "Its slots get no jobs, because no process with the schedule is running, or none can write to the database.",
			Advice: fmt.Sprintf("Start a process that has it, which also runs the missed slots. If it is no longer used, run `ackafter consumer retire %s`.",
				display.ShellQuote(s.Name)),
		})
	}
	return found, err
}
