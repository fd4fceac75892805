package inboxui

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/pipeline"
)

// This file turns the rows of a key into the entries of its timeline. The type request, in request.go, holds the URL's
// parameters, the form and the user.

// event is an entry in the timeline that shows the history of a key.
type event struct {
	At    time.Time
	Title string
	// Tone is a CSS class: good, warn or bad. Empty is neutral.
	Tone     string
	Facts    []fact
	Error    string
	Contents []*content // may hold nil
	Folded   bool       // its details are routine, so they are collapsed until the user opens them

	ParkedID int64 // the id of the parked message that it is about, if any
	Actions  actionLinks
	OpenCall string // the name of the step, if a user can resolve it
	Resolved bool   // an operator has resolved the call, and can still correct the outcome
}

// fact is a named value. Templates omit one with an empty value.
type fact struct{ Name, Value string }

// recordEvents returns the timeline entries for a key's row in the table inbox: how it was handled or started, the
// steps of its pipeline, and its duplicates.
func (r *request) recordEvents(k *operations.KeyRecord) []event {
	first := event{At: k.ProcessedAt, Title: "Handled", Tone: "good", Contents: []*content{r.content("Result", k.Result)}, Facts: []fact{
		{"Instance", k.Worker}, {"From", display.Place(k.Source, k.Position.String())}, {"Message id", k.MessageID},
		{"Event time", display.Moment(k.EventTime, r.now)}, {"Trace id", k.TraceID}, {"Attempts", strconv.Itoa(k.Attempts)},
	}}
	running := k.LeasedUntil.After(r.now)
	switch {
	case k.Status == inbox.StatusProcessing && running:
		first.Title = "Started, and still running"
		first.Tone = "warn"
	case k.Status == inbox.StatusProcessing:
		first.Title = "Started, and stopped before the end"
		first.Tone = "warn"
	case k.HTTPStatus() != 0:
		first.Title = fmt.Sprint("Answered ", k.HTTPStatus(), " ", http.StatusText(k.HTTPStatus()))
		if k.HTTPStatus() >= http.StatusBadRequest {
			first.Tone = "warn"
		}
	case k.Skipped != "":
		first.Title = "Skipped: " + k.Skipped
		first.Tone = ""
	case k.Attempts > 1:
		first.Title = "Handled at attempt " + strconv.Itoa(k.Attempts)
	}
	if k.Repaired {
		first.Title += " (run again by a repair)"
	}
	var events []event
	for i := range k.Steps {
		// A call can be resolved only in an unfinished run that no process is running.
		if step := &k.Steps[i]; k.Status == inbox.StatusProcessing && !running && pipeline.CanResolve(k.Steps, step.Name) {
			events = append(events, r.resolvableStepEvent(step))
		} else {
			events = append(events, r.stepEvent(step))
		}
	}
	if k.Status == inbox.StatusProcessing { // Decides the order of events with the same time.
		events = slices.Insert(events, 0, first)
	} else {
		events = append(events, first)
	}
	// Replays counts the duplicates that arrived after the key was handled. With AtLeast, the count is a lower bound.
	if d := k.Replays; d.Count > 0 {
		count := display.Plural(d.Count, "duplicate")
		if d.AtLeast {
			count = "At least " + count
		}
		events = append(events, event{
			At: d.LastAt, Title: count + " skipped", Facts: []fact{{"Last from", display.Place(d.Source, d.Position.String())}},
		})
	}
	return events
}

// stepEvent describes a pipeline's step.
func (r *request) stepEvent(x *driver.Step) event {
	e := event{
		At: x.StartedAt, Title: "Step " + x.Name, Error: x.Error,
		Facts:    []fact{{"Kind", x.Kind}, {"Attempts", strconv.Itoa(x.Attempts)}, {"Correlation id", x.CorrelationID}},
		Contents: []*content{r.content("Request", x.Request), r.content("Result", x.Result)},
	}
	took := fact{"Took", x.FinishedAt.Sub(x.StartedAt).Round(time.Millisecond).String()}
	switch {
	case x.Status == driver.StepDone && x.Kind == "call" && x.Error != "": // A call that succeeds has no error.
		e.Title = e.Title + ": an operator recorded that it happened"
		e.Tone = "good"
		took = fact{"Recorded", display.Moment(x.FinishedAt, r.now)}
	case x.Status == driver.StepDone:
		e.Title = e.Title + ": done"
		e.Tone = "good"
		e.Folded = true
	case x.Status == driver.StepFailed:
		e.Title = e.Title + ": has not happened"
		e.Tone = "bad"
	default:
		e.Title = e.Title + ": started, may have happened"
		e.Tone = "warn"
	}
	if !x.FinishedAt.IsZero() {
		e.Facts = append(e.Facts, took)
	}
	return e
}

// resolvableStepEvent describes a step whose outcome the user may record.
func (r *request) resolvableStepEvent(x *driver.Step) event {
	e := r.stepEvent(x)
	e.OpenCall = x.Name
	e.Resolved = !pipeline.IsOpen(x)
	return e
}

// differingFields finds the fingerprint.Difference in the text of an inbox.ConflictError. The first
// body is not stored, so the text is the only record of it.
var differingFields = regexp.MustCompile(`: ((?:changed|added|missing|not named): [^()]*) \(fingerprint `)

// parkedEvent describes a parked message.
func parkedEvent(p *driver.ParkedRecord, now time.Time) event {
	e := event{At: p.ChangedAt(), Error: p.Error, ParkedID: p.ID, Tone: "warn", Actions: parkedActions(p)}
	switch {
	// A discard replaces the error with the operator's note, and Died is its time.
	case p.State == driver.ParkedDiscarded:
		e.Title = "Discarded: " + string(p.Reason)
		e.Tone = ""
		e.Error = ""
		e.Facts = []fact{{"Discarded", display.Moment(p.Died, now)}, {"Note", p.Error}}
	case p.Reason == inbox.ReasonConflict && p.State == driver.ParkedDead:
		e.Title = "Conflict: another body with this key became a dead letter"
		e.Tone = "bad"
		e.Facts = []fact{{"Differing fields", "unknown; package fingerprint can name those of JSON bodies"}}
		if match := differingFields.FindStringSubmatch(p.Error); match != nil {
			e.Facts[0].Value = match[1]
			e.Error = ""
		}
	case p.State == driver.ParkedDead:
		e.Title = "Dead letter: " + string(p.Reason)
		e.Tone = "bad"
		e.Facts = []fact{{"Dead since", display.Moment(p.Died, now)}}
	case p.LeasedUntil.After(now):
		e.Title = "Parked, and now running"
	case p.State == driver.ParkedWaiting:
		e.Title = "Waiting behind an earlier message of its lane"
	default:
		e.Title = "Parked for another attempt"
		e.Facts = []fact{{"Next attempt", display.Moment(p.NextAttempt, now)}}
	}
	if operations.IsOvertaken(p) {
		e.Title += " (overtaken)"
		e.Facts = append(e.Facts, fact{"To decide", display.Overtaken})
	}
	e.Facts = append(e.Facts, fact{"First parked", display.Moment(p.ParkedAt, now)}, fact{"Failed attempts", unlessZero(p.Attempts)}, fact{"Duplicates", unlessZero(p.Duplicates)}, fact{"Instance", p.Worker},
		fact{"From", display.Place(p.Message.Source, p.Message.Position.String())}, fact{"Message id", p.Message.ID})
	return e
}

func unlessZero(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}
