package inboxui

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file has the pages that list the outbox's messages, and retry or discard them. The type request, in request.go,
// holds the URL's parameters, the form and the user.

// outboxTab is a value of the outbox page's parameter "state".
type outboxTab struct{ State, Title, Empty string }

var outboxTabs = []outboxTab{
	{"", "Unpublished", "No message is waiting to be published."},
	{"refused", "Refused", "The broker has refused no message."},
	{"scheduled", "Scheduled", "No message is scheduled."},
}

// destination is a row of the template "destinations": one outbox destination with its backlog and its pauses. Relays
// sums up the relays that publish it, Targets names their topics or queues, and Shown is their state as the page shows
// it.
type destination struct {
	driver.OutboxBacklog
	Pause   pauseState
	Relays  workstate.Destination
	Targets string
	Shown   shownState
	// Scheduled counts its scheduled messages or timers.
	Scheduled int64
}

// ScheduledCapped reports whether Scheduled is a lower bound.
func (d destination) ScheduledCapped() bool { return d.Scheduled == operations.ReadLimit }

// isJob reports whether the overview shows d in its table of jobs.
func (d destination) isJob() bool {
	_, isJob := driver.JobOf(d.Destination)
	return isJob
}

// destinations returns the outbox destinations that have messages, timers, a relay or a pause. If the URL names a
// destination, it returns only that one.
func (r *request) destinations(s *operations.Summary) (all []destination) {
	backlogs := map[string]driver.OutboxBacklog{}
	relays := map[string]workstate.Destination{}
	for _, d := range workstate.Destinations(s.Relays, s.Pauses) {
		backlogs[d.Name] = driver.OutboxBacklog{}
		relays[d.Name] = d
	}
	for i := range s.Pauses {
		backlogs[s.Pauses[i].Destination] = driver.OutboxBacklog{}
	}
	scheduled := map[string]int64{}
	for _, b := range s.Scheduled {
		backlogs[b.Destination] = driver.OutboxBacklog{}
		scheduled[b.Destination] = b.Messages
	}
	for _, b := range s.Outbox {
		backlogs[b.Destination] = b
	}
	for _, name := range slices.Sorted(maps.Keys(backlogs)) {
		if name == "" || name != cmp.Or(r.query.Get("destination"), name) {
			continue
		}
		d := destination{OutboxBacklog: backlogs[name], Pause: r.pauseState(pauseTarget{Destination: name}, s.Pauses)}
		d.Destination = name
		d.Scheduled = scheduled[name]
		d.Relays = relays[name]
		d.Targets = strings.Join(d.Relays.Targets, ", ")
		d.Shown = r.showState(d.Relays.WorkStatus, workload{isDue: d.Messages > 0, notPaused: d.Relays.NotPaused})
		all = append(all, d)
	}
	slices.SortStableFunc(all, func(a, b destination) int { return workstate.TroubleFirst(a.Relays.WorkStatus, b.Relays.WorkStatus) })
	return all
}

// outboxPage is the data of the template "outbox".
type outboxPage struct {
	Destinations []destination
	// OutboxCapped means that counting has stopped at its limit, so the backlogs are lower bounds.
	OutboxCapped bool
	Tab          outboxTab
	Tabs         []outboxTab
	Rows         []driver.OutboxRecord
	Next         string // the id after which the next page begins, if there is one
}

// outboxFilter returns the filter for the outbox messages that the URL selects. The parameter "key" is the key of the
// inbox message whose handler added them.
func (r *request) outboxFilter() (f driver.OutboxFilter, tab outboxTab, err error) {
	q := r.query
	i := slices.IndexFunc(outboxTabs, func(t outboxTab) bool { return t.State == q.Get("state") })
	if i < 0 {
		return f, tab, failf(http.StatusBadRequest, `The parameter "state" must be empty, refused or scheduled.`)
	}
	tab = outboxTabs[i]
	f = driver.OutboxFilter{
		Destination: q.Get("destination"), Refused: tab.State == "refused", Scheduled: tab.State == "scheduled",
		Tenant: q.Get("tenant"), Consumer: q.Get("consumer"), MessageKey: q.Get("key"),
	}
	f.IDs, err = r.ids()
	return f, tab, err
}

// getOutbox shows the destinations, and one page of the selected outbox messages.
func getOutbox(ctx context.Context, r *request) (response, error) {
	f, tab, err := r.outboxFilter()
	if err == nil && r.query.Has("after") {
		f.AfterID, err = positive(r.query, "after")
	}
	if err != nil {
		return nil, err
	}
	v := outboxPage{Tab: tab, Tabs: outboxTabs}
	if v.Rows, err = r.admin.ListOutbox(ctx, f, pageSize+1); err != nil {
		return nil, err
	}
	if len(v.Rows) > pageSize {
		v.Next = decimal(v.Rows[pageSize-1].ID)
		v.Rows = v.Rows[:pageSize]
	}
	summary, err := r.admin.Summary(ctx)
	v.Destinations = r.destinations(&summary)
	if f.Destination == "" {
		v.Destinations = slices.DeleteFunc(v.Destinations, destination.isJob)
	}
	v.OutboxCapped = summary.OutboxCapped
	return page{template: "outbox", title: "Outbox", data: v, near: r.nearKeys(ctx, len(v.Rows))}, err
}

// getOutboxBody returns the body of one outbox message as a download.
func getOutboxBody(ctx context.Context, r *request) (response, error) {
	if !r.cfg.ShowBodies {
		return nil, errBodiesHidden
	}
	id, idErr := positive(r.query, "id")
	f, _, err := r.outboxFilter()
	if err := cmp.Or(idErr, err); err != nil {
		return nil, err
	}
	rows, err := r.admin.ReadOutbox(ctx, f, 1)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, failf(http.StatusNotFound, "There is no outbox message %d. It has been published or discarded.", id)
	}
	return download{"outbox-" + decimal(id), rows[0].Message.Body}, nil
}

// outboxRequest returns the action and the messages that the URL names. A discard accepts only ids and no filter,
// because a message that the user has not seen can begin to match a filter at any time.
func (r *request) outboxRequest() (action operations.Action, req operations.OutboxRequest, err error) {
	if action, err = r.action(); err != nil {
		return action, req, err
	}
	if req.Filter, _, err = r.outboxFilter(); err == nil && len(req.Filter.IDs) == 0 && (action == operations.Discard || r.query.Get("all") == "") {
		err = failf(http.StatusBadRequest, "Select at least one message. To discard by a filter, use ackafter outbox discard.")
	}
	// Only a message that the broker has rejected can be retried.
	req.Filter.Refused = req.Filter.Refused || action == operations.Retry
	return action, req, err
}

// outboxConfirmation is the data of the template "outbox confirm".
type outboxConfirmation struct {
	Discard bool
	Count   int64
	// Rows are the first of the messages.
	Rows []driver.OutboxRecord
}

// getOutboxConfirm previews a retry or a discard of outbox messages. A dry run of the action gives the count.
func getOutboxConfirm(ctx context.Context, r *request) (response, error) {
	if list, isEmpty := r.backToList("outbox"); isEmpty {
		return list, nil
	}
	action, req, err := r.outboxRequest()
	if err != nil {
		return nil, err
	}
	v := outboxConfirmation{Discard: action == operations.Discard}
	count := r.admin.RetryOutbox
	verb := "Retry "
	req.DryRun = true
	if v.Discard {
		count = r.admin.DiscardOutbox
		verb = "Discard "
	}
	n, err := count(ctx, req)
	v.Count = int64(n)
	if err == nil {
		v.Rows, err = r.admin.ListOutbox(ctx, req.Filter, max(pageSize, len(req.Filter.IDs)))
	}
	return page{template: "outbox confirm", title: verb + display.Plural(v.Count, "outbox message"), data: v}, err
}

// postOutboxConfirm retries or discards the outbox messages. Ids that it did not change count as skipped in the
// result's banner.
func postOutboxConfirm(ctx context.Context, r *request) (string, error) {
	action, req, err := r.outboxRequest()
	if err != nil {
		return "", err
	}
	note, err := r.noteFor(action)
	if err != nil {
		return "", err
	}
	admin := r.admin.As(r.user, note)
	change := admin.RetryOutbox
	n := 0
	if action == operations.Discard {
		change = admin.DiscardOutbox
	}
	selection := []any{slog.String("destination", req.Filter.Destination), slog.Any("ids", req.Filter.IDs), slog.Bool("scheduled", req.Filter.Scheduled)}
	err = r.withDatabase(ctx, func(ctx context.Context) error {
		return r.logged(ctx, "outbox "+string(action), selection, func() (_ int, err error) {
			n, err = change(ctx, req)
			return n, err
		})
	})
	done := "outbox-" + string(action)
	skipped := max(len(req.Filter.IDs)-n, 0)
	if req.Filter.Scheduled && action == operations.Discard && skipped > 0 {
		done = "scheduled-late"
	}
	return withNotice(link("outbox", "state", r.query.Get("state")), done, n, skipped), err
}
