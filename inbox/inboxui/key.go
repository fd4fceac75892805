package inboxui

import (
	"cmp"
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
)

// maxTimelines limits the key page, which has one timeline for each tenant and consumer with the key.
const maxTimelines = 20

// keyHistory is the data of the template "key".
type keyHistory struct {
	Key       string
	Timelines []*timeline
	More      bool
	// Found has longer keys that begin with Key.
	Found []inboxadmin.FoundKey
}

// timeline is the history of a key in one tenant and consumer.
type timeline struct {
	inbox.Key
	Record *inboxadmin.KeyRecord // nil if it has only parked messages
	Events []event               // oldest first
}

// OverHTTP reports whether the key came from a request or a webhook, whose duplicates nobody records.
func (t *timeline) OverHTTP() bool {
	kind, _, _ := strings.Cut(t.Record.Source, ":")
	return kind == "http" || kind == "webhook"
}

func getKey(ctx context.Context, r *request) (response, error) {
	f := inboxadmin.KeyFilter{MessageKey: r.query.Get("key"), Consumer: r.query.Get("consumer"), Tenant: r.query.Get("tenant"), Limit: maxTimelines}
	if f.MessageKey == "" {
		return nil, failf(http.StatusBadRequest, `The parameter "key" is missing.`)
	}
	history, err := r.admin.History(ctx, f)
	if err != nil {
		return nil, err
	}
	v := keyHistory{Key: f.MessageKey, More: history.More, Found: history.Similar.Keys}
	for i := range history.Records {
		record := &history.Records[i]
		v.Timelines = append(v.Timelines, &timeline{Key: record.Key, Record: record, Events: r.recordEvents(record)})
	}
	for i := range history.Parked {
		v.addParked(&history.Parked[i], r.now)
	}
	for _, t := range v.Timelines {
		slices.SortStableFunc(t.Events, func(a, b event) int { return a.At.Compare(b.At) })
	}
	p := page{template: "key", title: f.MessageKey, data: &v}
	if len(v.Timelines) == 0 {
		p.status = http.StatusNotFound
	}
	return p, nil
}

// firstPart matches a key up to its first separator that is not escaped.
var firstPart = regexp.MustCompile(`(?s)^(?:\\.|[^|])+`)

// FirstPart returns the text to search for the other events of the same entity.
func (v *keyHistory) FirstPart() string { return cmp.Or(firstPart.FindString(v.Key), v.Key) }

func (v *keyHistory) addParked(p *driver.ParkedRecord, now time.Time) {
	i := slices.IndexFunc(v.Timelines, func(t *timeline) bool { return t.Tenant == p.Tenant && t.Consumer == p.Consumer })
	if i < 0 && v.More {
		return // Its record may be among those left out, and the timeline would suggest that it never ran.
	}
	if i < 0 {
		i, v.Timelines = len(v.Timelines), append(v.Timelines, &timeline{Key: p.Key})
	}
	v.Timelines[i].Events = append(v.Timelines[i].Events, parkedEvent(p, now))
}
