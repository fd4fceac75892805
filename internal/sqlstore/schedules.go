package sqlstore

import (
	"context"
	"encoding/json"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file has the SQL of inbox_schedules, which has a row for each schedule of App.Cron.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

// schedules implements [driver.Schedules].
type schedules struct{ *Store }

const selectSchedules = `select name, versions, started_at, last_slot, next_slot from @inbox_schedules as s `

func scheduleDest(s *driver.Schedule) []any {
	return []any{&s.Name, (*versionsColumn)(&s.Versions), (*column.Time)(&s.StartedAt), (*column.Time)(&s.LastSlot), (*column.Time)(&s.NextSlot)}
}

// versionsColumn scans the JSON of a schedule's versions.
type versionsColumn []driver.ScheduleVersion

func (c *versionsColumn) Scan(v any) error {
	var text bytesColumn
	if err := text.Scan(v); err != nil {
		return err
	}
	return json.Unmarshal(text, c)
}

func (s schedules) List(ctx context.Context) (all []driver.Schedule, now time.Time, err error) {
	err = s.db.Call(ctx, "list the schedules", func(ctx context.Context) error {
		return s.db.Read(ctx, collect(statement(selectSchedules+`order by name`), &all, scheduleDest), statement(`select {now}`).Scan((*column.Time)(&now)))
	})
	return all, now, err
}

func (s schedules) Advance(ctx context.Context, initial driver.Schedule, step func(*driver.Schedule) (driver.SlotJobs, error)) error {
	var rejection error // The error of step is not the store's, so Call must not wrap it.
	err := s.db.Call(ctx, "advance a schedule", func(ctx context.Context) error {
		return s.transact(ctx, func(run Runner) error {
			var stored driver.Schedule
			err := run(ctx, statement(`{end-if-idle}`),
				statement(`insert into @inbox_schedules (name, versions, started_at, next_slot) values ($1, $2, {time $3}, {time $4}) on conflict (name) do nothing`,
					initial.Name, jsonText(initial.Versions), Micros(initial.StartedAt), Micros(initial.NextSlot)),
				statement(selectSchedules+`where name = $1 {lock s}`, initial.Name).Scan(scheduleDest(&stored)...))
			if err != nil {
				return err
			}
			var jobs driver.SlotJobs
			if jobs, rejection = step(&stored); rejection != nil {
				return rejection
			}
			return s.store(ctx, run, &stored, jobs)
		})
	})
	if rejection != nil {
		return rejection
	}
	return err
}

// store writes a locked schedule, and adds its jobs.
func (s schedules) store(ctx context.Context, run Runner, schedule *driver.Schedule, jobs driver.SlotJobs) error {
	writes := []Statement{statement(`update @inbox_schedules set versions = $2, last_slot = {time $3}, next_slot = {time $4} where name = $1`,
		schedule.Name, jsonText(schedule.Versions), Micros(schedule.LastSlot), Micros(schedule.NextSlot))}
	if len(jobs.Rows) == 0 {
		return run(ctx, writes...)
	}
	if s.Sharded() { // The schedule is on the coordinator and its jobs on a worker, so commit in two phases.
		writes = append(writes, statement(useTwoPhase))
	}
	if jobs.ReplacesWaiting {
		waiting := Change{Table: "inbox_outbox", As: "o", Hint: `{indexed-by inbox_outbox_queue}`, Where: `o.retry_at is null and o.destination = $1 {replan}`}
		writes = append(writes, waiting.With(driver.JobDestination(schedule.Name)))
	}
	if err := run(ctx, writes...); err != nil {
		return err
	}
	return AddOutbox(ctx, s.db.Dialect(), run, jobs.Rows)
}
