package inboxui

import (
	"context"
	"log/slog"
	"math"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/display"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// maxNote limits the note of a discard, in characters.
const maxNote = 500

// confirmation is the data of the template "confirm".
type confirmation struct {
	Discard bool
	Verb    string
	Count   int64
	// Sample is the message, or the oldest of the group. It is nil for an empty group.
	Sample *driver.ParkedRecord
	Single bool
	// Target is where the form posts to, and Back where its user came from.
	Target, Back string
	MaxNote      int
}

// bulkRequest returns the action and the messages that the URL names: one id, or a group.
func (r *request) bulkRequest() (req inboxadmin.BulkRequest, err error) {
	req.Action = inboxadmin.Action(r.query.Get("action"))
	if req.Action != inboxadmin.Retry && req.Action != inboxadmin.Discard {
		return req, failf(http.StatusBadRequest, `The parameter "action" must be retry or discard.`)
	}
	if r.query.Has("id") {
		id, err := positive(r.query, "id")
		req.IDs = []int64{id}
		return req, err
	}
	req.Filter, _, err = r.parkedFilter()
	if err == nil && (req.Filter.Consumer == "" || req.Filter.Reason == "") { // A truncated URL must not select more.
		err = failf(http.StatusBadRequest, `An action needs the parameter "id", or "consumer" and "reason".`)
	}
	return req, err
}

func getConfirm(ctx context.Context, r *request) (response, error) {
	req, err := r.bulkRequest()
	if err != nil {
		return nil, err
	}
	v := confirmation{Verb: "Retry", Single: req.IDs != nil, MaxNote: maxNote}
	if v.Discard = req.Action == inboxadmin.Discard; v.Discard {
		v.Verb = "Discard"
	}
	count := v.countGroup
	if v.Single {
		count = v.countMessage
	}
	if err := count(ctx, r, req); err != nil {
		return nil, err
	}
	return page{template: "confirm", title: v.Verb + " " + display.Plural(v.Count, "message"), data: v}, nil
}

func (v *confirmation) countMessage(ctx context.Context, r *request, req inboxadmin.BulkRequest) (err error) {
	if v.Sample, err = r.parkedMessage(ctx); err != nil {
		return err
	}
	req.DryRun = true
	result, err := r.admin.Apply(ctx, req)
	v.Count, v.Target, v.Back = int64(result.Count), r.here(), messageLink("message", v.Sample.ID)
	return err
}

// countGroup puts the time of the count into the form's URL, so that the action leaves out messages
// that are parked while the user reads the confirmation.
func (v *confirmation) countGroup(ctx context.Context, r *request, req inboxadmin.BulkRequest) error {
	req.Filter.Before = r.now
	n, err := r.admin.Estimate(ctx, req)
	if err != nil {
		return err
	}
	req.Filter.Limit = 1
	oldest, err := r.admin.ListParked(ctx, req.Filter)
	if len(oldest) > 0 {
		v.Sample = &oldest[0]
	}
	v.Count, v.Target, v.Back = int64(n), r.here("before", decimal(r.now.UnixMicro())), groupLink("messages", groupOf(&req.Filter))
	return err
}

func postConfirm(ctx context.Context, r *request) (string, error) {
	req, err := r.confirmedRequest()
	if err != nil {
		return "", err
	}
	f := &req.Filter
	next := link("failures", "state", string(f.State))
	selection := []any{slog.String("consumer", f.Consumer), slog.String("state", string(f.State)), slog.String("reason", string(f.Reason)),
		slog.String("failure", f.Failure), slog.Int("limit", req.Limit)}
	if req.IDs != nil {
		var p *driver.ParkedRecord
		if err := r.withDatabase(ctx, func(ctx context.Context) (err error) {
			p, err = r.parkedMessage(ctx)
			return err
		}); err != nil {
			return "", err
		}
		next, selection = keyLink(p.Key), append(keyAttrs(p.Key), slog.Int64("parked_id", p.ID))
	}
	if req.Note != "" {
		selection = append(selection, slog.String("note", req.Note))
	}
	finished := r.logAction(ctx, string(req.Action), selection...)
	result, err := r.admin.Apply(ctx, req)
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
		skipped += s.Count
	}
	return withNotice(next, string(req.Action), result.Count, skipped), nil
}

// confirmedRequest is bulkRequest with the fields of the posted form.
func (r *request) confirmedRequest() (inboxadmin.BulkRequest, error) {
	req, err := r.bulkRequest()
	if err != nil {
		return req, err
	}
	req.Intercept = func(ctx context.Context, _ int, call func(context.Context) error) error {
		return r.withDatabase(ctx, call)
	}
	if req.Action == inboxadmin.Discard {
		note := strings.TrimSpace(r.form.Get("note"))
		if note == "" || utf8.RuneCountInString(note) > maxNote {
			return req, failf(http.StatusBadRequest, "Say why you discard the messages, in at most %d characters. Nothing was changed.", maxNote)
		}
		req.Note = r.user + ": " + note
	}
	if req.IDs != nil {
		return req, nil
	}
	before, err := positive(r.query, "before")
	if err != nil {
		return req, err
	}
	limit, err := positive(r.form, "limit")
	req.Filter.Before, req.Limit = time.UnixMicro(before), int(min(limit, math.MaxInt32))
	return req, err
}
