package inboxui

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/pipeline"
)

// This file has the pages that list the open external calls of pipelines, and record their outcomes. The type request,
// in request.go, holds the URL's parameters, the form and the user.

// calls is the data of the template "calls". That page lists the external calls of pipelines whose outcome is unknown,
// so that an operator can record whether they happened.
type calls struct {
	Calls []operations.OpenCall
	// More reports that the list may be incomplete.
	More bool

	// Unfinished has the calls that took effect in a run which has stopped before its end. When the run's key expires,
	// each becomes one of the Notices, which stay until an operator dismisses them.
	Unfinished []operations.UnfinishedCall
	Notices    []operations.Notice
	// These report that Unfinished and Notices may be incomplete.
	MoreUnfinished, MoreNotices bool
}

func getCalls(ctx context.Context, r *request) (_ response, err error) {
	consumer := r.query.Get("consumer")
	var v calls
	if v.Calls, err = r.admin.OpenCalls(ctx, consumer, pageSize); err != nil {
		return nil, err
	}
	if v.Unfinished, err = r.admin.UnfinishedCalls(ctx, consumer, pageSize); err != nil {
		return nil, err
	}
	if v.Notices, err = r.admin.Notices(ctx, consumer, pageSize); err != nil {
		return nil, err
	}
	v.More = len(v.Calls) >= pageSize
	v.MoreUnfinished = len(v.Unfinished) >= pageSize
	v.MoreNotices = len(v.Notices) >= pageSize
	return page{template: "calls", title: "Open calls", data: v}, nil
}

// resolution is the data of the template "resolve": the form in which an operator records the outcome of a call.
type resolution struct {
	inbox.Key
	Step  string
	Event event
	// Target is the URL that the form posts to. It includes the call's attempt number, so that the decision is rejected
	// if the call has been made again meanwhile.
	Target string
	// Blocked says why the run will not continue, or is empty.
	Blocked string
}

// call returns the run and the step that the URL names.
func (r *request) call() (inbox.Key, string, error) {
	k := inbox.Key{Tenant: r.query.Get("tenant"), Consumer: r.query.Get("consumer"), MessageKey: r.query.Get("key")}
	step := r.query.Get("step")
	if k.Consumer == "" || k.MessageKey == "" || step == "" {
		return k, step, failf(http.StatusBadRequest, `The parameters "consumer", "key" and "step" are required.`)
	}
	return k, step, nil
}

var errNotOpen = failf(http.StatusNotFound, "This call is not open. Someone may have resolved it, or its run has continued.")

// getResolve shows the form for recording the outcome of a call.
func getResolve(ctx context.Context, r *request) (response, error) {
	k, step, err := r.call()
	if err != nil {
		return nil, err
	}
	x, err := r.openStep(ctx, k, step)
	if err != nil {
		return nil, err
	}
	v := resolution{Key: k, Step: step, Event: r.resolvableStepEvent(x), Target: r.here("attempt", strconv.Itoa(x.Attempts), "resolved", resolvedAt(x))}
	blocker, err := r.admin.RunBlocker(ctx, k)
	if err != nil {
		return nil, err
	}
	if blocker != nil {
		v.Blocked = operations.DescribeBlocker(blocker)
	}
	return page{template: "resolve", title: "Resolve " + step, data: v}, nil
}

// resolvedAt returns when the call's outcome was recorded, or "" for an open call. The form's URL carries this value,
// so that a correction is rejected if the outcome has changed meanwhile.
func resolvedAt(x *driver.Step) string {
	if pipeline.IsOpen(x) {
		return ""
	}
	return decimal(x.FinishedAt.UnixMicro())
}

// openStep reads a call that can be resolved: its outcome is unknown, or an operator has recorded one that the run has
// not used yet.
func (r *request) openStep(ctx context.Context, k inbox.Key, step string) (*driver.Step, error) {
	steps, err := r.admin.Steps(ctx, k)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(steps, func(x driver.Step) bool { return x.Name == step })
	if !pipeline.CanResolve(steps, step) {
		return nil, errNotOpen
	}
	return &steps[i], nil
}

// postResolve records the outcome from the form, and returns the URL of the key's page. It changes nothing if the call
// was made again or resolved since the form was opened. The form's field "empty" confirms that a call which happened
// has no result.
func postResolve(ctx context.Context, r *request) (string, error) {
	k, step, err := r.call()
	if err != nil {
		return "", err
	}
	note, err := r.optionalNote()
	if err != nil {
		return "", err
	}
	empty := r.form.Get("empty") != ""
	outcome := r.form.Get("outcome")
	result := strings.TrimSpace(r.form.Get("result"))
	o := pipeline.Outcome{Happened: outcome == "happened"}
	switch {
	case !o.Happened && outcome != "not-happened":
		return "", failf(http.StatusBadRequest, "Choose whether the call happened. Nothing was changed.")
	case result != "" && !o.Happened:
		return "", failf(http.StatusBadRequest, "Only a call that happened has a result. Nothing was changed.")
	case result != "" && empty:
		return "", failf(http.StatusBadRequest, "Enter a result or choose an empty one, not both. Nothing was changed.")
	case result != "" && !json.Valid([]byte(result)):
		return "", failf(http.StatusBadRequest, "The result must be JSON, so a text needs double quotes. Nothing was changed.")
	case result != "":
		o.Result = json.RawMessage(result)
	}
	finished := r.logAction(ctx, "resolve", append(keyAttrs(k), slog.String("step", step), slog.Bool("happened", o.Happened))...)
	var resolved operations.Resolved
	err = r.withDatabase(ctx, func(ctx context.Context) error {
		x, err := r.openStep(ctx, k, step)
		if err != nil {
			return err
		}
		if resolvedAt(x) != r.query.Get("resolved") {
			return errNotOpen
		}
		if strconv.Itoa(x.Attempts) != r.query.Get("attempt") {
			return failf(http.StatusConflict, "The call was made again after you opened the form, so nothing was changed. Check its outcome again.")
		}
		if lacksResult := o.Happened && result == "" && !empty; lacksResult {
			return failf(http.StatusBadRequest, "Enter the result of the call, or choose an empty result. Nothing was changed.")
		}
		resolved, err = r.admin.As(r.user, note).ResolveRun(ctx, k, step, o)
		return err
	})
	changed := 0
	if err == nil {
		changed = 1
	}
	finished(changed, err)
	switch {
	case errors.Is(err, inbox.ErrNotFound):
		return "", errNotOpen
	case errors.Is(err, inbox.ErrInFlight):
		return "", failf(http.StatusConflict, "The run is in progress, so nothing was changed. Try again when it has stopped.")
	case err != nil:
		return "", err
	}
	// A discarded message or a dead letter keeps the run from continuing. Its state selects the text of the banner.
	if p := resolved.BlockedBy; p != nil {
		return withNotice(keyLink(k), "resolve-"+string(p.State), 0, 0), nil
	}
	return withNotice(extend(keyLink(k), "held", unlessZero(resolved.Held)), "resolve", resolved.Retried, 0), nil
}
