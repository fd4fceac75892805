package driver

import (
	"context"
	"time"
)

// Schedules stores the schedules of App.Cron. A slot is a time at which a schedule runs, and becomes a job in the outbox.
// Package cron computes the slots. The methods may be called concurrently.
type Schedules interface {
	// List returns all schedules by name, and the database's time. It writes nothing.
	List(ctx context.Context) (all []Schedule, now time.Time, err error)

	// Advance locks the schedule with the name of initial, and passes it to step. If there is no such schedule, it stores
	// initial first. It then stores the changed schedule and adds the jobs, all in one transaction. If step returns an
	// error, Advance returns that error and stores nothing. step may be called again after a transient failure.
	Advance(ctx context.Context, initial Schedule, step func(*Schedule) (SlotJobs, error)) error
}

// Schedule is a row of inbox_schedules.
type Schedule struct {
	// Name is also the name of its job.
	Name string
	// Versions has the expressions that the schedule has had, in the order in which they were declared.
	Versions []ScheduleVersion
	// StartedAt is the time of its first start. No slot is earlier.
	StartedAt time.Time
	// LastSlot is the last slot whose job has been added, or zero. NextSlot is the slot after it.
	LastSlot, NextSlot time.Time
}

// ScheduleVersion is one expression of a schedule. Its JSON is a stored format.
type ScheduleVersion struct {
	Expression string `json:"expression"`
	// Zone is a name for time.LoadLocation.
	Zone string `json:"zone"`
	// From is the time from which the version applies. It may be zero in the first version.
	From time.Time `json:"from,omitzero"`
	// Withdrawn means that another version was declared before this one applied, so it has no slots.
	Withdrawn bool `json:"withdrawn,omitzero"`
}

// SlotJobs are the jobs that one call of Schedules.Advance adds.
type SlotJobs struct {
	Rows []OutboxRecord
	// ReplacesWaiting first deletes the schedule's jobs that are still in the outbox.
	ReplacesWaiting bool
}
