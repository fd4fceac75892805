package inboxui

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file prepares the overview's table of jobs, and the jobs that a search or a key's page has found.

// jobSummary is a row of the overview's table of jobs. A job is both a consumer and a destination of the outbox.
type jobSummary struct {
	*consumerCard
	Queue destination
}

// jobSummaries joins the cards and the destinations of jobs, those in trouble first. cards must be sorted in that way.
func jobSummaries(cards []*consumerCard, destinations []destination) (all []jobSummary) {
	queues := map[string]destination{}
	for _, d := range destinations {
		if name, isJob := driver.JobOf(d.Destination); isJob {
			queues[name] = d
		}
	}
	for _, card := range cards {
		all = append(all, jobSummary{card, queues[card.Name]})
		delete(queues, card.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(queues)) { // These are retired, or no process has run them yet.
		if q := queues[name]; q.Messages+q.Scheduled > 0 || q.Pause.ByOperator {
			all = append(all, jobSummary{&consumerCard{Name: name}, q})
		}
	}
	return all
}

// findJobs returns the jobs that a text and the page's filters select. It may take half of the page's remaining time.
func (r *request) findJobs(ctx context.Context, text string, prefix bool) (*operations.FoundJobs, error) {
	found, err := r.admin.FindJobs(ctx, operations.JobSearch{Text: text, Prefix: prefix, Tenant: r.query.Get("tenant"), Consumer: r.query.Get("consumer"), Limit: pageSize})
	return &found, err
}

// jobLabel is how pages show a driver.JobState. Tone is a CSS class, and Time names JobRecord.At.
type jobLabel struct{ Text, Tone, Time string }

var jobLabels = map[driver.JobState]jobLabel{
	driver.JobTimer:   {"timer", "", "Due"},
	driver.JobDue:     {"due", "warn", "Due"},
	driver.JobRunning: {"running", "warn", "Due"},
	driver.JobParked:  {"parked", "warn", "Last change"},
	driver.JobDead:    {"dead letter", "bad", "Dead since"},
	driver.JobDone:    {"done", "good", "Ran"},
}

// labelOf returns the label of a job's state.
func labelOf(j driver.JobRecord) jobLabel {
	label := jobLabels[j.State]
	if j.State == driver.JobDead && j.Parked.Overtaken {
		label.Text += ", overtaken"
	}
	return label
}

// jobActions returns the links to the actions that apply to a job.
func jobActions(j driver.JobRecord) actionLinks {
	switch {
	case j.Parked != nil:
		return parkedActions(j.Parked)
	case j.State != driver.JobTimer:
		return actionLinks{}
	}
	timer := link("timer", "job", j.Consumer, "tenant", j.Tenant, "timer", j.TimerID, "due", decimal(j.At.UnixMicro()))
	return actionLinks{RunTimer: extend(timer, "action", runTimer), CancelTimer: extend(timer, "action", cancelTimer)}
}

// jobEvent describes a job in the timeline of its cause. The entry of a timer lies in the future.
func (r *request) jobEvent(j *driver.JobRecord) event {
	label := labelOf(*j)
	e := event{At: j.At, Title: "Job " + j.Consumer + ": " + label.Text, Tone: label.Tone, Actions: jobActions(*j), Facts: []fact{
		{"Timer", j.TimerID}, {"Key", j.MessageKey}, {label.Time, display.Moment(j.At, r.now)},
	}}
	if p := j.Parked; p != nil {
		e.ParkedID = p.ID
		e.Error = p.Error
		e.Facts = append(e.Facts, fact{"Reason", string(p.Reason)}, fact{"Failed attempts", unlessZero(p.Attempts)},
			fact{"Next attempt", display.Moment(p.NextAttempt, r.now)})
	}
	return e
}

// addJobs puts each job that the key has caused on the timeline of its cause, and leaves the others in v.Jobs.
func (v *keyHistory) addJobs(r *request, found *operations.FoundJobs) {
	found.Jobs = slices.DeleteFunc(found.Jobs, func(j driver.JobRecord) bool {
		i := slices.IndexFunc(v.Timelines, func(t *timeline) bool {
			return j.Cause.MessageKey == v.Key && t.Tenant == j.Tenant && t.Consumer == cmp.Or(j.Cause.Consumer, t.Consumer)
		})
		if i >= 0 {
			v.Timelines[i].Events = append(v.Timelines[i].Events, r.jobEvent(&j))
		}
		return i >= 0
	})
	v.Jobs = found
}
