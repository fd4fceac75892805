package inboxadmin

import (
	"context"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

type (
	// JobSearch selects jobs by their key, their timer's id or their cause.
	JobSearch = operations.JobSearch

	// FoundJobs is the result of FindJobs.
	FoundJobs = operations.FoundJobs

	// JobRecord is a job or a timer, without its arguments.
	JobRecord = driver.JobRecord

	// JobState says how far a job has come: "timer", "due", "running", "parked", "dead" or "done".
	JobState = driver.JobState

	// Cause names the message or request whose handler has added a job.
	Cause = driver.Cause

	// TimerFilter selects timers for ListTimers.
	TimerFilter = driver.TimerFilter

	// Timer names one timer.
	Timer = operations.Timer

	// ScheduledBacklog counts the timers of a job, or the scheduled messages of a destination.
	ScheduledBacklog = driver.ScheduledBacklog

	// Schedule is the state of a schedule of App.Cron.
	Schedule = operations.Schedule

	// ScheduleVersion is an expression and a zone, with the time from which they apply.
	ScheduleVersion = driver.ScheduleVersion
)

// ErrTimerDue is returned by CancelTimer and RunTimer if the timer's time has come.
var ErrTimerDue = operations.ErrTimerDue

// FindJobs finds the timers and the waiting, failing and dead jobs whose key, timer's id or cause begins with a text. It
// finds a keyed job that has run by its timer's id or its cause, and Search finds it by its key.
//
// It reads all jobs and all parked messages, because an index would slow down every job. After half of the time that ctx has
// left, it returns the jobs so far, with FoundJobs.TimedOut.
func (a *Admin) FindJobs(ctx context.Context, r JobSearch) (FoundJobs, error) {
	return a.internal().FindJobs(ctx, r)
}

// ListTimers returns up to limit timers, the earliest first. A limit of zero or less means 100.
func (a *Admin) ListTimers(ctx context.Context, f TimerFilter, limit int) ([]JobRecord, error) {
	return a.internal().ListTimers(ctx, f, limit)
}

// CancelTimer deletes a timer, so that its job never runs, and returns it. The error wraps ErrTimerDue if it is too late for
// that, and inbox.ErrNotFound if there is no such timer. A job without a key leaves no trace of its timer once it has run.
func (a *Admin) CancelTimer(ctx context.Context, t Timer) (JobRecord, error) {
	return a.internal().CancelTimer(ctx, t)
}

// RunTimer makes a timer due now, and returns it as it was. Its job then does not run again at the former time. The errors
// are those of CancelTimer.
func (a *Admin) RunTimer(ctx context.Context, t Timer) (JobRecord, error) {
	return a.internal().RunTimer(ctx, t)
}
