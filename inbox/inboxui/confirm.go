package inboxui

import (
	"context"
	"log/slog"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file has the page that previews a retry or a discard of parked messages, and carries it out. The type request,
// in request.go, holds the URL's parameters, the form and the user.

// maxErrors is how many distinct errors a confirmation lists.
const maxErrors = 50

// confirmation is the data of the template "confirm". That page previews a retry or a discard of parked messages, and
// asks the user to confirm it.
type confirmation struct {
	operations.Preview
	Discard bool
	Verb    string
	// Sample is the message, if there is only one id.
	Sample *driver.ParkedRecord
	ByID   bool
	// Selected are the messages that the user has selected, if there are several ids.
	Selected []driver.ParkedRecord
	Advice   []string
	// OtherErrors counts the distinct errors that Errors leaves out.
	OtherErrors int64
	// Target is the URL that the form posts to, and Back is the page that the user came from.
	Target, Back string
	// WithOvertaken is set if the selection leaves out overtaken dead letters, which a later message of their lane has
	// run ahead of. It is the URL of this page with those included. OutOfOrder is true on that page.
	WithOvertaken string
	OutOfOrder    bool
}

// action returns the parameter "action".
func (r *request) action() (operations.Action, error) {
	action := operations.Action(r.query.Get("action"))
	if action != operations.Retry && action != operations.Discard {
		return action, failf(http.StatusBadRequest, `The parameter "action" must be retry or discard.`)
	}
	return action, nil
}

// bulkRequest returns the action and the selection of messages that the URL names. shown is when the user saw the
// confirmation page. Messages that were parked, have failed or were retried later are left out.
func (r *request) bulkRequest(shown time.Time) (req operations.BulkRequest, err error) {
	req.Shown = shown
	req.Overtaken = r.query.Get("overtaken") != ""
	if req.Action, err = r.action(); err != nil {
		return req, err
	}
	if r.query.Has("id") {
		if slices.ContainsFunc(parkedFilters, func(name string) bool { return r.query.Get(name) != "" }) {
			return req, failf(http.StatusBadRequest, `The parameter "id" cannot be combined with a filter.`)
		}
		req.IDs, err = r.ids()
		return req, err
	}
	if req.Filter, _, err = r.parkedFilter(shown); err != nil {
		return req, err
	}
	if (req.Filter.Consumer == "" || req.Filter.Reason == "") && r.query.Get("all") == "" { // A truncated URL must not select more.
		return req, failf(http.StatusBadRequest, `Select at least one message. An action needs the parameter "id", or "consumer" and "reason", or "all".`)
	}
	// With "all", a misspelled filter would select every message, so unknown parameters are rejected.
	for name := range r.query {
		if r.query.Has("all") && !slices.Contains(parkedFilters, name) && !slices.Contains([]string{"view", "action", "all", "before", "count", "overtaken"}, name) {
			return req, failf(http.StatusBadRequest, "This page has no filter %q. Its filters are: %s.", name, strings.Join(parkedFilters, ", "))
		}
	}
	// Leave out the messages that were parked after the user saw the confirmation page.
	if req.Filter.Before.IsZero() || req.Filter.Before.After(shown) {
		req.Filter.Before = shown
	}
	return req, nil
}

// getConfirm shows the confirmation page. It puts the current time and the number of selected messages into the form's
// URL. No message can join the selection after that time. So if the number is still the same when the form is posted,
// the messages are the same too.
func getConfirm(ctx context.Context, r *request) (response, error) {
	if list, isEmpty := r.backToList("messages"); isEmpty {
		return list, nil
	}
	// "before" is that time in Unix microseconds. A value that is no number, or is over a year old, was probably meant
	// as a filter.
	if before, err := positive(r.query, "before"); r.query.Has("before") && (err != nil || before < r.now.AddDate(-1, 0, 0).UnixMicro()) {
		return nil, failf(http.StatusBadRequest, `This page has no filter "before". Use "until".`) // Only the form's own URL has it.
	}
	req, err := r.bulkRequest(r.now)
	if err != nil {
		return nil, err
	}
	v := confirmation{Verb: "Retry", ByID: req.IDs != nil, Back: r.filtered("messages")}
	v.Discard = req.Action == operations.Discard
	if v.Discard {
		v.Verb = "Discard"
	}
	if len(req.IDs) == 1 {
		if v.Sample, err = r.parkedMessage(ctx); err != nil {
			return nil, err
		}
		v.Back = messageLink("message", v.Sample.ID)
	} else if v.Selected, err = r.admin.ParkedKeys(ctx, req.IDs); err != nil {
		return nil, err
	}
	if v.Preview, err = r.admin.Preview(ctx, req); err != nil {
		return nil, err
	}
	// A consumer is running the message, so it cannot be changed now.
	if v.Sample != nil && v.Sample.LeasedUntil.After(r.now) {
		v.Count = 0
	}
	for _, e := range v.Errors {
		if advice := adviceFor(e.Reason); advice != "" && !slices.Contains(v.Advice, advice) {
			v.Advice = append(v.Advice, advice)
		}
	}
	if len(v.Errors) > maxErrors {
		v.OtherErrors = int64(len(v.Errors) - maxErrors)
		v.Errors = v.Errors[:maxErrors]
	}
	v.OutOfOrder = req.Overtaken
	if slices.ContainsFunc(v.Skipped, func(s operations.Skipped) bool { return s.Reason == operations.SkipOvertaken }) {
		v.WithOvertaken = r.here("overtaken", "1")
	}
	shown := decimal(r.now.UnixMicro())
	if v.Discard && v.Sample != nil && v.Sample.State != driver.ParkedDead {
		shown = "" // Without a time, because an operator must be able to discard a message that keeps failing.
	}
	v.Target = r.here("before", shown, "count", decimal(int64(v.Count)))
	return page{template: "confirm", title: v.Verb + " " + display.Plural(int64(v.Count), "message"), data: v}, nil
}

// SkippedText says why an action leaves messages alone.
func (confirmation) SkippedText(s operations.Skipped) string {
	count := display.Plural(int64(s.Count), "message")
	if s.Reason == operations.SkipOvertaken {
		return "Left out: " + count + " that a later message of the same lane has overtaken. A retry could undo that message's work."
	}
	// s.Reason is a state, or the reason of a dead letter. Only the latter has advice.
	if adviceFor(inbox.Reason(s.Reason)) != "" {
		return "Left out: " + count + " with the reason “" + string(s.Reason) + "”. A retry could run them twice, so retry their group separately."
	}
	return "Left out: " + count + " in the state " + string(s.Reason) + "."
}

// postConfirm retries or discards the confirmed messages, logs the action, and returns the URL of the page that shows
// the result.
func postConfirm(ctx context.Context, r *request) (string, error) {
	req, note, err := r.confirmedRequest()
	if err != nil {
		return "", err
	}
	f := &req.Filter
	next := r.filtered("failures", "state", string(f.State))
	if !r.query.Has("all") { // The group may be gone.
		next = r.filtered("failures", "state", string(f.State), "reason", "", "failure", "")
	}
	// selection has the log attributes that describe the selected messages.
	selection := []any{slog.String("consumer", f.Consumer), slog.String("state", string(f.State)), slog.String("reason", string(f.Reason)),
		slog.String("failure", f.Failure), slog.Int("limit", req.Limit)}
	for _, name := range []string{"tenant", "key", "error", "since", "until"} {
		if value := r.query.Get(name); value != "" {
			selection = append(selection, slog.String("filter_"+name, value))
		}
	}
	switch {
	case len(req.IDs) > 1:
		selection = []any{slog.Any("parked_ids", req.IDs)}
	case len(req.IDs) == 1:
		err = r.withDatabase(ctx, func(ctx context.Context) error {
			p, err := r.parkedMessage(ctx)
			if err == nil {
				next = keyLink(p.Key)
				selection = append(keyAttrs(p.Key), slog.Int64("parked_id", p.ID))
			}
			return err
		})
	default:
		err = r.withDatabase(ctx, func(ctx context.Context) error { return r.fixOldest(ctx, &req) })
	}
	if err != nil {
		return "", err
	}
	if req.Note != "" {
		selection = append(selection, slog.String("note", req.Note))
	}
	finished := r.logAction(ctx, string(req.Action), selection...)
	result, err := r.admin.As(r.user, note).Apply(ctx, req)
	finished(result.Count, err)
	if err != nil {
		failure := r.explain(err)
		failure.Text += " The action changed " + display.Plural(int64(result.Count), "message") + " before this."
		if !sqlstate.IsDenied(err) {
			failure.Text += " The batch that failed may have been applied too."
		}
		return "", failure
	}
	skipped := 0
	for _, s := range result.Skipped {
		if s.Reason == operations.SkipOvertaken {
			next = extend(next, "left", unlessZero(s.Count))
		} else if adviceFor(inbox.Reason(s.Reason)) == "" { // The confirmation page has already listed the others.
			skipped += s.Count
		}
	}
	next = extend(next, "held", unlessZero(result.Held))
	return withNotice(next, string(req.Action), result.Count, skipped), nil
}

// fixOldest prepares a request that is limited to the oldest messages of a selection, by setting the id of the last
// message that it may change. It returns an error if the selection has changed since the confirmation. Otherwise a
// repeated request, as from a double click, would change the next oldest messages too.
func (r *request) fixOldest(ctx context.Context, req *operations.BulkRequest) error {
	shown, _ := positive(r.query, "count") // Zero if the URL has none.
	if int64(req.Limit) >= shown {
		return nil
	}
	now, err := r.admin.Preview(ctx, *req)
	if err == nil && int64(now.Count) != shown {
		return failf(http.StatusConflict, "The selection has changed since you confirmed it, perhaps by an earlier click, so this request changed nothing. Check what is left.")
	}
	req.Through = now.LastID
	return err
}

// confirmedRequest builds the request to apply, from the URL and from the posted form's note and limit.
func (r *request) confirmedRequest() (req operations.BulkRequest, note string, err error) {
	var shown time.Time
	if !r.query.Has("id") || r.query.Has("before") {
		before, err := positive(r.query, "before")
		if err != nil {
			return req, "", err
		}
		shown = time.UnixMicro(before)
	}
	if req, err = r.bulkRequest(shown); err != nil {
		return req, "", err
	}
	req.Intercept = func(ctx context.Context, _ int, call func(context.Context) error) error {
		return r.withDatabase(ctx, call)
	}
	if note, err = r.noteFor(req.Action); err != nil {
		return req, "", err
	}
	if req.Action == operations.Discard {
		req.Note = r.user + ": " + note
	}
	if req.IDs != nil {
		return req, note, nil
	}
	limit, err := positive(r.form, "limit")
	if err != nil {
		return req, "", failf(http.StatusBadRequest, "Say how many messages, as a positive number. Nothing was changed.")
	}
	req.Limit = int(min(limit, math.MaxInt32))
	return req, note, nil
}

// optionalNote returns the form's field "note", which may be empty.
func (r *request) optionalNote() (string, error) {
	note := strings.TrimSpace(r.form.Get("note"))
	if utf8.RuneCountInString(note) > operations.MaxNote {
		return "", badNote()
	}
	return note, nil
}

// requiredNote returns the form's field "note", and rejects an empty one.
func (r *request) requiredNote() (string, error) {
	note, err := r.optionalNote()
	if note == "" && err == nil {
		return "", badNote()
	}
	return note, err
}

// noteFor returns the note of a retry or a discard. Only a discard must have one.
func (r *request) noteFor(action operations.Action) (string, error) {
	if action == operations.Discard {
		return r.requiredNote()
	}
	return r.optionalNote()
}

func badNote() error {
	return failf(http.StatusBadRequest, "Say why, in at most %d characters. Nothing was changed.", operations.MaxNote)
}
