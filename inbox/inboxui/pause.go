package inboxui

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/timeinput"
)

// This file has the pages that pause and resume a consumer or a destination of the outbox. The type request, in
// request.go, holds the URL's parameters, the form and the user.

// pauseTarget is the consumer or the destination that the URL names. It is the data of the templates "pause" and "resume".
type pauseTarget struct{ Consumer, Destination string }

func (r *request) pauseTarget() (pauseTarget, error) {
	t := pauseTarget{r.query.Get("consumer"), r.query.Get("destination")}
	if (t.Consumer == "") == (t.Destination == "") {
		return t, failf(http.StatusBadRequest, `One of the parameters "consumer" and "destination" is required.`)
	}
	return t, nil
}

// Back returns the URL of the page that has the target's pause and resume buttons.
func (t pauseTarget) Back() string {
	if _, isJob := driver.JobOf(t.Destination); t.Destination != "" && !isJob {
		return link("outbox")
	}
	return link("")
}

// getPause shows the form of the view "pause" or "resume".
func getPause(_ context.Context, r *request) (response, error) {
	t, err := r.pauseTarget()
	view := r.query.Get("view")
	return page{template: view, title: strings.ToUpper(view[:1]) + view[1:] + " " + t.Consumer + t.Destination, data: t}, err
}

// postPause pauses a consumer or an outbox destination for the duration in the form's field "for". Without one, the
// pause lasts until it is resumed.
func postPause(ctx context.Context, r *request) (string, error) {
	note, err := r.optionalNote()
	if err != nil {
		return "", err
	}
	var length time.Duration
	if text := strings.TrimSpace(r.form.Get("for")); text != "" {
		if length, err = timeinput.Duration(text); err != nil || length <= 0 {
			return "", failf(http.StatusBadRequest, "The length must be empty, or a duration such as 30m, 2h or 1d. Nothing was changed.")
		}
	}
	admin := r.admin.As(r.user, note)
	return r.changePause(ctx, "pause", func(ctx context.Context, t pauseTarget) (changed bool, err error) {
		if t.Destination != "" {
			_, _, err = admin.PauseOutbox(ctx, t.Destination, length, note)
		} else {
			_, err = admin.Pause(ctx, t.Consumer, length, note)
		}
		return true, err
	})
}

func postResume(ctx context.Context, r *request) (string, error) {
	note, err := r.optionalNote()
	if err != nil {
		return "", err
	}
	admin := r.admin.As(r.user, note)
	return r.changePause(ctx, "resume", func(ctx context.Context, t pauseTarget) (bool, error) {
		if t.Destination != "" {
			return admin.ResumeOutbox(ctx, t.Destination)
		}
		return admin.Resume(ctx, t.Consumer)
	})
}

// changePause calls change for the target that the URL names, and logs that as an action. change reports whether it has
// changed anything. The result is the URL of the page that shows the outcome.
func (r *request) changePause(ctx context.Context, action string, change func(context.Context, pauseTarget) (bool, error)) (string, error) {
	t, err := r.pauseTarget()
	if err != nil {
		return "", err
	}
	n := 0
	err = r.withDatabase(ctx, func(ctx context.Context) error {
		return r.logged(ctx, action, []any{slog.String("consumer", t.Consumer), slog.String("destination", t.Destination)}, func() (int, error) {
			changed, err := change(ctx, t)
			if changed {
				n = 1
			}
			return n, err
		})
	})
	if errors.Is(err, inbox.ErrNotFound) {
		return "", refused(http.StatusNotFound, err)
	}
	if errors.Is(err, operations.ErrAlreadyPaused) {
		return "", failf(http.StatusConflict, "It is %v.", operations.Refusal(err))
	}
	return withNotice(t.Back(), action, n, 0), err
}

// pauseState is the argument of the templates "pauses" and "pause button".
type pauseState struct {
	pauseTarget
	// Pauses has at most one pause for each reason: the one that began first.
	Pauses     []shownPause
	ByOperator bool
	// Pausable means that the user may pause the target, and that its processes obey pauses.
	Pausable bool
}

type shownPause struct {
	Text, Note   string
	Since, Until *moment
}

var pauseTexts = map[driver.PauseReason]string{
	driver.PauseOperator:   "An operator paused it",
	driver.PauseDependency: "A dependency of the handler went down",
	driver.PauseBreaker:    "The circuit breaker tripped",
}

// pauseState selects the pauses of t from all, and prepares them for display.
func (r *request) pauseState(t pauseTarget, all []driver.Pause) pauseState {
	s := pauseState{pauseTarget: t, Pausable: r.mayAct()}
	for _, reason := range []driver.PauseReason{driver.PauseOperator, driver.PauseDependency, driver.PauseBreaker} {
		var first *driver.Pause
		for i := range all {
			if p := &all[i]; p.Consumer == t.Consumer && p.Destination == t.Destination && p.Reason == reason && (first == nil || p.Since.Before(first.Since)) {
				first = p
			}
		}
		if first != nil {
			s.Pauses = append(s.Pauses, shownPause{pauseTexts[reason], first.Note, r.moment(first.Since), r.moment(first.Until)})
			s.ByOperator = s.ByOperator || reason == driver.PauseOperator
		}
	}
	return s
}
