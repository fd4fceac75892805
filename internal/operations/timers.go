package operations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file lists the timers of jobs, cancels them and runs them early. The type Admin is declared in admin.go.

// ErrTimerDue is wrapped by the error of an action on a timer whose time has come.
var ErrTimerDue = errors.New("the timer was already due")

// Timer names a timer, with the arguments that the program has passed to Job.After or Job.At.
type Timer struct {
	// An empty Tenant means none, and not all.
	Job, Tenant, ID string
	// DueAt is the time that the operator has seen. If the timer has been set to another one since, it is not found.
	// Zero: any time.
	DueAt time.Time
}

// ListTimers implements inboxadmin.Admin.ListTimers.
func (a *Admin) ListTimers(ctx context.Context, f driver.TimerFilter, limit int) (timers []driver.JobRecord, err error) {
	if err = a.detectCitus(ctx); err == nil {
		timers, err = sqlstore.ListTimers(ctx, a.read, &f, pageLimit(limit))
	}
	if err != nil {
		return nil, fmt.Errorf("inboxadmin: list the timers: %w", err)
	}
	return timers, nil
}

// PendingTimer returns a timer that can still be canceled. Its errors are those of CancelTimer.
func (a *Admin) PendingTimer(ctx context.Context, t Timer) (driver.JobRecord, error) {
	if err := a.detectCitus(ctx); err != nil {
		return driver.JobRecord{}, err
	}
	stored, err := sqlstore.ReadTimer(ctx, a.read, t.Job, t.Tenant, t.ID)
	switch {
	case err != nil:
	case stored == nil || !t.DueAt.IsZero() && !stored.At.Equal(t.DueAt):
		err = a.explainMissing(ctx, t, stored)
	case stored.State != driver.JobTimer:
		err = errNotStopped
	default:
		return *stored, nil
	}
	return driver.JobRecord{}, fmt.Errorf("inboxadmin: timer %q of job %q: %w", t.ID, t.Job, err)
}

// CancelTimer implements inboxadmin.Admin.CancelTimer.
func (a *Admin) CancelTimer(ctx context.Context, t Timer) (driver.JobRecord, error) {
	return a.changeTimer(ctx, t, "timer cancel", sqlstore.DeleteTimer)
}

// RunTimer implements inboxadmin.Admin.RunTimer.
func (a *Admin) RunTimer(ctx context.Context, t Timer) (driver.JobRecord, error) {
	return a.changeTimer(ctx, t, "timer run", sqlstore.MakeTimerDue)
}

// changeTimer commits a change together with its entry in the audit log, and returns the timer as it was before.
func (a *Admin) changeTimer(ctx context.Context, t Timer, action string, change func(*driver.JobRecord) sqlstore.Statement) (driver.JobRecord, error) {
	for ctx.Err() == nil { // If the timer changes between the read and the write, the next read says how.
		timer, err := a.PendingTimer(ctx, t)
		if err != nil {
			return driver.JobRecord{}, err
		}
		changed, err := a.writeAction(ctx, timerAction(action, &timer), func(run sqlstore.Runner) (bool, error) {
			var n int
			err := run(ctx, change(&timer).Count(&n))
			return n > 0, err
		})
		if err != nil {
			return driver.JobRecord{}, fmt.Errorf("inboxadmin: timer %q of job %q: %w", t.ID, t.Job, err)
		} else if changed {
			return timer, nil
		}
		t.DueAt = timer.At
	}
	return driver.JobRecord{}, ctx.Err()
}

// timerAction returns the entry of the audit log. It belongs to the key of the timer's cause. A timer without a cause is
// recorded under its own id.
func timerAction(action string, timer *driver.JobRecord) *PastAction {
	x := &PastAction{
		Action: action, Tenant: timer.Tenant, Consumer: timer.Cause.Consumer, MessageKey: timer.Cause.MessageKey, Destination: driver.JobDestination(timer.Consumer),
		Detail: fmt.Sprintf("timer %s, set for %s", timer.TimerID, timer.At.UTC().Format(time.RFC3339)),
	}
	if x.MessageKey == "" {
		x.Consumer, x.MessageKey = timer.Consumer, timer.TimerID
	}
	return x
}

var errNotStopped = fmt.Errorf("%w, so its job runs or has run", ErrTimerDue)

// noTimerError says why a timer is not found. It matches inbox.ErrNotFound.
type noTimerError string

func (e noTimerError) Error() string        { return string(e) }
func (e noTimerError) Is(target error) bool { return target == inbox.ErrNotFound }

// explainMissing returns the error for a timer that is not stored as t describes it. successor is the timer that has its id
// now, or nil.
func (a *Admin) explainMissing(ctx context.Context, t Timer, successor *driver.JobRecord) error {
	now, err := a.databaseNow(ctx)
	switch hasPassed := !t.DueAt.IsZero() && !t.DueAt.After(now); {
	case err != nil:
		return err
	case successor != nil && successor.State == driver.JobDue:
		return errNotStopped
	case successor != nil && hasPassed:
		return fmt.Errorf("%w or was replaced, and one with its id is now set for %s", ErrTimerDue, display.Moment(successor.At, now))
	case successor != nil:
		return noTimerError("the timer has been set to another time: " + display.Moment(successor.At, now))
	case hasPassed:
		return fmt.Errorf("%w, so its job runs or has run, unless it was canceled before", ErrTimerDue)
	}
	found, err := a.FindJobs(ctx, JobSearch{Text: t.ID, Tenant: t.Tenant, Consumer: t.Job})
	if err != nil {
		return err
	}
	sameID := slices.DeleteFunc(found.Jobs, func(j driver.JobRecord) bool { return j.Consumer != t.Job || j.TimerID != t.ID })
	switch {
	case slices.ContainsFunc(sameID, func(j driver.JobRecord) bool { return j.Tenant == t.Tenant }):
		return errNotStopped
	case len(sameID) > 0:
		return noTimerError(fmt.Sprintf("there is no such timer without a tenant, but one in the tenant %q", sameID[0].Tenant))
	}
	return noTimerError("there is no such timer: it has run, was canceled, or was never set")
}
