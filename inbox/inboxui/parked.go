package inboxui

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file has the pages that show parked messages: grouped by failure, as a list, and one by one. The type request,
// in request.go, holds the URL's parameters, the form and the user.

// stateTab describes the tab for one state of parked messages: its texts, and the actions that it offers.
type stateTab struct {
	State        string
	Title, Empty string
	// Retry and Discard report which actions apply.
	Retry, Discard bool
}

var stateTabs = []stateTab{
	{string(driver.ParkedDead), "Dead letters", "There are no dead letters.", true, true},
	{string(driver.ParkedRetry), "Retrying", "No message is waiting for another attempt.", true, true},
	{string(driver.ParkedWaiting), "Waiting", "No message is waiting behind another one of its lane.", false, true},
	{string(driver.ParkedDiscarded), "Discarded", "There are no discarded messages.", false, false},
}

// actionLinks is the argument of the template "actions". A link is empty if its action does not apply.
type actionLinks struct{ Resolve, Retry, Discard, RunTimer, CancelTimer string }

// Links returns the links to the confirmation pages of the actions that apply in this state. confirm is the URL of that
// page without the parameter "action".
func (t stateTab) Links(confirm string, reason inbox.Reason) (l actionLinks) {
	// This dead letter waits for an operator to record the outcome of a pipeline's call.
	if reason == inbox.ReasonNeedsReconciliation && t.State == string(driver.ParkedDead) {
		l.Resolve = link("calls")
	}
	if t.Retry {
		l.Retry = extend(confirm, "action", string(operations.Retry))
	}
	if t.Discard {
		l.Discard = extend(confirm, "action", string(operations.Discard))
	}
	return l
}

// parkedActions returns the links to the actions on one message. The confirmation of a retry warns if it is overtaken.
func parkedActions(p *driver.ParkedRecord) actionLinks {
	tab, _ := tabOf(p.State)
	links := tab.Links(messageLink("confirm", p.ID), p.Reason)
	if operations.IsOvertaken(p) {
		links.Retry = extend(links.Retry, "overtaken", "1")
	}
	return links
}

// tabOf returns the tab of a state. For an unknown state it returns the first tab and false.
func tabOf(state driver.ParkedState) (stateTab, bool) {
	i := slices.IndexFunc(stateTabs, func(t stateTab) bool { return t.State == string(state) })
	return stateTabs[max(i, 0)], i >= 0
}

// failures is the data of the template "failures", which shows the parked messages of one state in groups of similar
// errors. ReadLimit is how many of the newest messages are read for that.
type failures struct {
	operations.Failures
	Tab       stateTab
	Tabs      []stateTab
	ReadLimit int64
}

func getFailures(ctx context.Context, r *request) (response, error) {
	f, tab, err := r.parkedFilter(r.now)
	if err != nil {
		return nil, err
	}
	v := failures{Tab: tab, Tabs: stateTabs, ReadLimit: operations.ReadLimit}
	f.Limit = 2 * pageSize
	if v.Failures, err = r.admin.FailuresOf(ctx, f); err != nil {
		return nil, err
	}
	return page{template: "failures", title: tab.Title, data: v, near: r.nearKeys(ctx, len(v.Groups))}, nil
}

// messages is the data of the template "messages", which lists parked messages one by one.
type messages struct {
	Tab   stateTab
	Group driver.ParkedGroup // only the fields that identify the group are set
	Rows  []driver.ParkedRecord
	Next  string // the id after which the next page begins, if there is one
}

func getMessages(ctx context.Context, r *request) (response, error) {
	f, tab, err := r.parkedFilter(r.now)
	if err == nil && r.query.Has("after") {
		f.After, err = positive(r.query, "after")
	}
	if err != nil {
		return nil, err
	}
	f.Limit = pageSize + 1
	v := messages{Tab: tab, Group: groupOf(&f)}
	if v.Rows, err = r.admin.ListParked(ctx, f); err != nil {
		return nil, err
	}
	if len(v.Rows) > pageSize {
		v.Next = decimal(v.Rows[pageSize-1].ID)
		v.Rows = v.Rows[:pageSize]
	}
	return page{template: "messages", title: tab.Title, data: v, near: r.nearKeys(ctx, len(v.Rows))}, nil
}

func groupOf(f *driver.ParkedFilter) driver.ParkedGroup {
	return driver.ParkedGroup{State: f.State, Consumer: f.Consumer, Reason: f.Reason, Failure: f.Failure}
}

// parkedMessage reads the message that the URL names.
func (r *request) parkedMessage(ctx context.Context) (*driver.ParkedRecord, error) {
	id, err := positive(r.query, "id")
	if err != nil {
		return nil, err
	}
	p, err := r.admin.GetParked(ctx, id)
	if errors.Is(err, inbox.ErrNotFound) {
		return nil, failf(http.StatusNotFound, "There is no parked message %d. It has been handled or purged; search for its key to see which.", id)
	}
	return p, err
}

// maxHeaders is how many headers of a message a page shows.
const maxHeaders = 100

// message is the data of the template "message", which shows one parked message.
type message struct {
	*driver.ParkedRecord
	Event   event
	Body    *content
	Headers []*content
	// OtherHeaders counts those that Headers leaves out.
	OtherHeaders int64
	// Correctable means that the user may edit the body.
	Correctable bool
	IsOld       bool // a dead letter that is older than its consumer's retention; see isOlderThanWindow
}

func getMessage(ctx context.Context, r *request) (response, error) {
	p, err := r.parkedMessage(ctx)
	if err != nil {
		return nil, err
	}
	m := p.Message
	v := message{ParkedRecord: p, Event: parkedEvent(p, r.now), Body: r.content("Body", m.Body), Correctable: r.correctable(p)}
	if v.IsOld, err = r.isOlderThanWindow(ctx, p); err != nil {
		return nil, err
	}
	v.Event.Facts = append(v.Event.Facts, fact{"Parked", display.Moment(p.ParkedAt, r.now)}, fact{"Sent", display.Moment(m.Time, r.now)},
		fact{"Event time", display.Moment(p.EventTime, r.now)}, fact{"Copied", display.Moment(p.CopiedAt, r.now)})
	v.Event.Contents = []*content{r.content("Broker key", m.Key)}
	if p.Lane != "" { // A lane's name contains the broker key, so it is hidden like a body.
		v.Event.Contents = append(v.Event.Contents, r.content("Lane", []byte(p.Lane)))
	}
	if r.cfg.ShowBodies { // The names of headers are hidden too.
		for _, h := range m.Headers[:min(len(m.Headers), maxHeaders)] {
			v.Headers = append(v.Headers, r.content(h.Name, append([]byte{}, h.Value...)))
		}
	}
	v.OtherHeaders = int64(len(m.Headers) - len(v.Headers))
	return page{template: "message", title: "Message " + decimal(p.ID), data: v}, nil
}

// isOlderThanWindow reports whether p is a dead letter that is older than its consumer's retention. If its event was
// handled with another body, that key may have expired, and a retry would run the event again.
func (r *request) isOlderThanWindow(ctx context.Context, p *driver.ParkedRecord) (bool, error) {
	preview, err := r.admin.Preview(ctx, operations.BulkRequest{Action: operations.Retry, IDs: []int64{p.ID}})
	return preview.OlderThanWindow > 0, err
}

// download is a message's body as a file. The browser never renders it.
type download struct {
	name string
	body []byte
}

var errBodiesHidden = failf(http.StatusForbidden, "Bodies are hidden. They need Config.ShowBodies, or ackafter ui --show-bodies.")

// getBody returns the body of a parked message as a download.
func getBody(ctx context.Context, r *request) (response, error) {
	if !r.cfg.ShowBodies {
		return nil, errBodiesHidden
	}
	p, err := r.parkedMessage(ctx)
	if err != nil {
		return nil, err
	}
	return download{"message-" + decimal(p.ID), p.Message.Body}, nil
}

// write implements response.
func (d download) write(w http.ResponseWriter, _ *request) error {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s.bin"`, d.name))
	_, _ = w.Write(d.body) // It fails only if the client has gone.
	return nil
}

// adviceFor says what to consider before retrying a dead letter with this reason. It may be empty.
func adviceFor(reason inbox.Reason) string {
	switch reason {
	case inbox.ReasonConflict:
		return strings.Join(display.ConflictAdvice(), " ")
	case inbox.ReasonEffectsUnknown:
		return "The handler ended its transaction, so its writes may exist. Discard the message if they do, and retry it only if they do not."
	case inbox.ReasonOutsideWindow:
		return "The message is older than keys that were purged. It may have been handled before, and a retry would then run it again."
	case inbox.ReasonKeyExpired:
		return "The key has made external calls, and has expired since. A retry runs all steps again with the same step keys, " +
			"so the other service may return its old results. Discard the message if it is a duplicate."
	case inbox.ReasonResent:
		return "A repair of its sender has sent the message again, and its key is unknown here. It has usually run already, under another key " +
			"or one that has expired. Retry it only if your data lacks its writes."
	case inbox.ReasonNeedsReconciliation:
		return "A call to another system has an unknown outcome. A retry alone does not help: resolve the call under Open calls."
	case inbox.ReasonInvalidKey:
		return "The key function rejected the message. Deploy a corrected one before you retry. " +
			"If the message is behind the horizon, the retry only changes its reason to “outside window”, and a second retry runs it."
	case inbox.ReasonProcessDied:
		return "The process crashed several times while it handled the message. A retry may crash it again."
	}
	return ""
}
