package inboxui

import (
	"cmp"
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// maxTimelines limits the key page, which has one timeline for each tenant and consumer with the key.
const maxTimelines = 20

// keyHistory is the data of the template "key", which shows all that is stored about one message key.
type keyHistory struct {
	Key       string
	Timelines []*timeline
	// More means that there are more than maxTimelines timelines.
	More bool
	// Found has longer keys that begin with Key.
	Found []operations.FoundKey
	// Behind is set if the key was not found. It names the consumers that may not have reached the message yet, with
	// their states.
	Behind []string
	// OfEvent means that Found lists the keys of webhooks whose event id is Key.
	OfEvent bool
	// Jobs has the jobs and timers that the key finds, except those on a timeline.
	Jobs *operations.FoundJobs
}

// timeline is the history of a key in one tenant and consumer.
type timeline struct {
	inbox.Key
	Record *operations.KeyRecord // nil if it has only parked messages
	Events []event               // oldest first
}

// OverHTTP reports whether the key came from an HTTP request or a webhook. The duplicates of such keys are not
// recorded.
func (t *timeline) OverHTTP() bool {
	kind, _, _ := strings.Cut(t.Record.Source, ":")
	return kind == "http" || kind == "webhook"
}

// getKey shows the history of a key: one timeline for each tenant and consumer, with the key's row, its parked
// messages, its running handlers, its jobs and the operators' actions. For an unknown key the page has the status 404.
func getKey(ctx context.Context, r *request) (response, error) {
	f := operations.KeyFilter{MessageKey: r.query.Get("key"), Consumer: r.query.Get("consumer"), Tenant: r.query.Get("tenant"), Limit: maxTimelines}
	if f.MessageKey == "" {
		return nil, failf(http.StatusBadRequest, `The parameter "key" is missing.`)
	}
	history, err := r.admin.History(ctx, f)
	if err != nil {
		return nil, err
	}
	v := keyHistory{Key: f.MessageKey, More: history.More, Found: history.Similar.Keys, OfEvent: history.Similar.Match == operations.MatchEvent}
	for i := range history.Records {
		record := &history.Records[i]
		v.Timelines = append(v.Timelines, &timeline{Key: record.Key, Record: record, Events: r.recordEvents(record)})
	}
	for i := range history.Parked {
		v.add(history.Parked[i].Key, parkedEvent(&history.Parked[i], r.now))
	}
	for _, k := range history.Running {
		v.add(k.Key, event{At: k.Since, Title: "Running at the last heartbeat", Tone: "warn", Facts: []fact{{"Instance", k.Worker}}})
	}
	for i := range history.Actions {
		v.addAction(&history.Actions[i], r.actionEvent(&history.Actions[i]))
	}
	jobs, err := r.findJobs(ctx, f.MessageKey, false)
	if err != nil {
		return nil, err
	}
	v.addJobs(r, jobs)
	for _, t := range v.Timelines {
		slices.SortStableFunc(t.Events, func(a, b event) int { return a.At.Compare(b.At) })
	}
	p := page{template: "key", title: f.MessageKey, data: &v}
	if len(v.Timelines) == 0 && len(v.Jobs.Jobs) == 0 {
		p.status = http.StatusNotFound
		states, err := r.admin.States(ctx)
		v.Behind = r.consumersBehind(states)
		return p, err
	}
	return p, nil
}

// consumersBehind names the selected consumers that do not keep up, with their states.
func (r *request) consumersBehind(states map[string]operations.ConsumerState) (behind []string) {
	for name, s := range states {
		// The tone "good" belongs to the states working and idle. An empty state means that no instance reports.
		mayBeBehind := stateTones[s.State] != "good" && s.State != "" && s.State != driver.Retired
		if mayBeBehind && name == cmp.Or(r.query.Get("consumer"), name) {
			behind = append(behind, name+" is "+string(s.State))
		}
	}
	slices.Sort(behind)
	return behind
}

// firstPart matches a key up to its first separator that is not escaped.
var firstPart = regexp.MustCompile(`(?s)^(?:\\.|[^|])+`)

// FirstPart returns the key's first part. A search for it finds the other events of the same entity.
func (v *keyHistory) FirstPart() string { return cmp.Or(firstPart.FindString(v.Key), v.Key) }

// addAction puts an action on its timeline. An erasure with an empty tenant or consumer goes on each timeline that it covers.
func (v *keyHistory) addAction(x *operations.PastAction, e event) {
	added := false
	for _, t := range v.Timelines {
		covered := t.Tenant == cmp.Or(x.Tenant, t.Tenant) && t.Consumer == cmp.Or(x.Consumer, t.Consumer)
		if covered && (x.Action == "forget" || x.Consumer == "") {
			t.Events = append(t.Events, e)
			added = true
		}
	}
	if !added {
		v.add(x.Key, e)
	}
}

// add puts an event on the timeline of its tenant and consumer.
func (v *keyHistory) add(k inbox.Key, e event) {
	added := false
	for _, t := range v.Timelines {
		if t.Tenant == k.Tenant && t.Consumer == k.Consumer {
			t.Events = append(t.Events, e)
			added = true
		}
	}
	// If the list of timelines is truncated (More), the key's record may be among those left out. A new timeline
	// without that record would wrongly suggest that the message never ran.
	if !added && !v.More && k.Consumer != "" {
		v.Timelines = append(v.Timelines, &timeline{Key: k, Events: []event{e}})
	}
}
