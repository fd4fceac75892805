package inboxui

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timeinput"
)

// This file reads and checks the filters in a URL, and describes them for a page. The type request is declared in
// request.go, and frame in page.go.

// parkedFilters are the parameters that select parked messages, and allFilters those that select anything on any page.
var (
	parkedFilters = []string{"state", "consumer", "tenant", "key", "lane", "reason", "failure", "error", "since", "until"}
	allFilters    = append([]string{"id", "destination", "before", "job", "timer"}, parkedFilters...)
)

// checkFilters rejects a filter that the view would ignore. An action might otherwise select more than its user meant.
// Only "id" may have several values, and only on a page with an action.
func (r *request) checkFilters(v view) error {
	for _, name := range allFilters {
		switch {
		case !slices.ContainsFunc(r.query[name], func(value string) bool { return value != "" }):
		case !slices.Contains(v.filters, name):
			return failf(http.StatusBadRequest, "This page has no filter %q. Its filters are: %s.", name, cmp.Or(strings.Join(v.filters, ", "), "none"))
		case len(r.query[name]) > 1 && (name != "id" || v.post == nil):
			return failf(http.StatusBadRequest, "The filter %q must have only one value.", name)
		}
	}
	return nil
}

// checkConsumer rejects an unknown consumer name. A page for a misspelled name would be empty, and so look healthy.
func (r *request) checkConsumer(ctx context.Context) error {
	name := r.query.Get("consumer")
	if name == "" {
		return nil
	}
	err := r.admin.CheckConsumer(ctx, name)
	if errors.Is(err, inbox.ErrNotFound) {
		return &statusError{status: http.StatusNotFound, Text: "There is no such consumer.", Detail: operations.Refusal(err).Error()}
	}
	return err
}

// nearKeys suggests keys that are similar to the filter "key", if the page has no rows. The result is only a hint, so
// an error is ignored.
func (r *request) nearKeys(ctx context.Context, rows int) (keys []string) {
	if rows > 0 {
		return nil
	}
	q := r.query
	found, _ := r.admin.Search(ctx, operations.SearchRequest{
		Text: q.Get("key"), Consumer: q.Get("consumer"), Tenant: q.Get("tenant"), Match: operations.MatchNear, Limit: pageSize,
	})
	return display.OtherKeys(q.Get("key"), found.Keys, func(k operations.FoundKey) string { return k.MessageKey })
}

// period returns the times of the parameters "since" and "until". Ages count back from now.
func (r *request) period(now time.Time) (since, until time.Time, err error) {
	for name, at := range map[string]*time.Time{"since": &since, "until": &until} {
		t, err := timeinput.Parse(r.query.Get(name))
		if err != nil {
			return since, until, failf(http.StatusBadRequest, "The filter %q %v.", name, err)
		}
		*at = t.At(now)
	}
	return since, until, nil
}

// parkedFilter returns the parked messages that the URL selects. The default state is dead. tab describes the page's
// tab for that state.
func (r *request) parkedFilter(now time.Time) (f driver.ParkedFilter, tab stateTab, err error) {
	q := r.query
	f = driver.ParkedFilter{
		State: cmp.Or(driver.ParkedState(q.Get("state")), driver.ParkedDead), Consumer: q.Get("consumer"), Tenant: q.Get("tenant"),
		MessageKey: q.Get("key"), Lane: q.Get("lane"), Reason: inbox.Reason(q.Get("reason")), Failure: q.Get("failure"), Error: q.Get("error"),
	}
	tab, known := tabOf(f.State)
	if !known {
		return f, tab, failf(http.StatusBadRequest, `The parameter "state" must be dead, retry, waiting or discarded.`)
	}
	f.Since, f.Before, err = r.period(now)
	return f, tab, err
}

// filtered returns the URL of a view that keeps this page's filters for parked messages. pairs holds names and values
// that override some of those filters.
func (r *request) filtered(view string, pairs ...string) string {
	all := []string{}
	for _, name := range parkedFilters {
		replaced := false
		for i := 0; i < len(pairs); i += 2 {
			replaced = replaced || pairs[i] == name
		}
		if !replaced {
			all = append(all, name, r.query.Get(name))
		}
	}
	return link(view, append(all, pairs...)...)
}

// Filtered makes request.filtered available to the templates.
func (f *frame) Filtered(view string, pairs ...string) string { return f.r.filtered(view, pairs...) }

// InGroup returns the URL of a view that shows those filtered messages that belong to the failure group g.
func (f *frame) InGroup(view string, g driver.ParkedGroup) string {
	return f.r.filtered(view, "state", string(g.State), "consumer", g.Consumer, "reason", string(g.Reason), "failure", g.Failure)
}

// Filters lists the page's filters of parked messages that are set, except the state.
func (f *frame) Filters() (set []fact) {
	for _, name := range parkedFilters[1:] {
		if value := f.Param(name); value != "" {
			set = append(set, fact{name, value})
		}
	}
	return set
}
