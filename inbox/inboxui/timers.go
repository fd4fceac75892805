package inboxui

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// This file has the pages that list the timers of jobs, and cancel one or run it now. The type request, in request.go, holds
// the URL's parameters, the form and the user.

// The values of the parameter "action" of the view "timer".
const cancelTimer, runTimer = "cancel", "run"

// timers is the data of the template "timers".
type timers struct {
	Jobs *operations.FoundJobs
	Next string // the URL of the next page, if there is one
}

// getTimers shows one page of timers, the earliest first.
func getTimers(ctx context.Context, r *request) (_ response, err error) {
	q := r.query
	f := driver.TimerFilter{Job: q.Get("job"), Tenant: q.Get("tenant"), ID: q.Get("timer")}
	if q.Has("after") {
		var timeErr error
		f.AfterTime, timeErr = r.timeParam("after_due")
		if f.AfterRow, err = positive(q, "after"); cmp.Or(err, timeErr) != nil {
			return nil, cmp.Or(err, timeErr)
		}
	}
	rows, err := r.admin.ListTimers(ctx, f, pageSize+1)
	v := timers{Jobs: &operations.FoundJobs{Jobs: rows[:min(len(rows), pageSize)]}}
	if len(rows) > pageSize {
		last := &rows[pageSize-1]
		v.Next = r.here("after", decimal(last.Row), "after_due", decimal(last.At.UnixMicro()))
	}
	return page{template: "timers", title: "Timers", data: v}, err
}

// timeParam parses a required parameter in Unix microseconds.
func (r *request) timeParam(name string) (time.Time, error) {
	micros, err := strconv.ParseInt(r.query.Get(name), 10, 64)
	if err != nil {
		return time.Time{}, failf(http.StatusBadRequest, "The parameter %q must be a number.", name)
	}
	return time.UnixMicro(micros), nil
}

// timerAction returns the timer and the action that the URL names. The URL has the time that the user has seen, so that
// the action does not apply to a later timer with the same id.
func (r *request) timerAction() (t operations.Timer, action string, err error) {
	q := r.query
	t = operations.Timer{Job: q.Get("job"), Tenant: q.Get("tenant"), ID: q.Get("timer")}
	action = q.Get("action")
	if t.Job == "" || t.ID == "" || action != cancelTimer && action != runTimer {
		return t, action, failf(http.StatusBadRequest, `The parameters "job" and "timer" are required, and "action" must be cancel or run.`)
	}
	t.DueAt, err = r.timeParam("due")
	return t, action, err
}

// timerConfirmation is the data of the template "timer".
type timerConfirmation struct {
	driver.JobRecord
	Cancel bool
}

// getTimer asks whether to cancel a timer, or whether to run it now.
func getTimer(ctx context.Context, r *request) (response, error) {
	t, action, err := r.timerAction()
	if err != nil {
		return nil, err
	}
	v := timerConfirmation{Cancel: action == cancelTimer}
	title := "Run timer " + t.ID + " now"
	if v.Cancel {
		title = "Cancel timer " + t.ID
	}
	v.JobRecord, err = r.admin.PendingTimer(ctx, t)
	return page{template: "timer", title: title, data: v}, explainTimer(err)
}

// postTimer changes the timer, and returns the URL of its cause's timeline, or else of the job's timers.
func postTimer(ctx context.Context, r *request) (string, error) {
	t, action, err := r.timerAction()
	if err != nil {
		return "", err
	}
	readNote, change := r.optionalNote, (*operations.Admin).RunTimer
	if action == cancelTimer {
		readNote, change = r.requiredNote, (*operations.Admin).CancelTimer
	}
	note, err := readNote()
	if err != nil {
		return "", err
	}
	var timer driver.JobRecord
	err = r.withDatabase(ctx, func(ctx context.Context) error {
		return r.logged(ctx, "timer "+action, []any{slog.String("job", t.Job), slog.String("tenant", t.Tenant), slog.String("timer", t.ID)}, func() (_ int, err error) {
			timer, err = change(r.admin.As(r.user, note), ctx, t)
			return 1, err
		})
	})
	next := link("timers", "job", t.Job)
	if timer.Cause.MessageKey != "" {
		next = causeLink(timer)
	}
	return withNotice(next, "timer-"+action, 1, 0), explainTimer(err)
}

// explainTimer gives the errors about a timer's state their status and their text.
func explainTimer(err error) error {
	switch {
	case errors.Is(err, operations.ErrTimerDue):
		return refused(http.StatusConflict, err)
	case errors.Is(err, inbox.ErrNotFound):
		return refused(http.StatusNotFound, err)
	}
	return err
}
