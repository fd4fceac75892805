package main

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file formats jobs, timers and schedules for "show", "timer" and "stats".

// jobEntry is a driver.JobRecord as JSON.
type jobEntry struct {
	Job           string          `json:"job"`
	Tenant        string          `json:"tenant,omitempty"`
	MessageKey    string          `json:"message_key,omitempty"`
	TimerID       string          `json:"timer_id,omitempty"`
	State         driver.JobState `json:"state"`
	At            *time.Time      `json:"at"`
	CauseConsumer string          `json:"cause_consumer,omitempty"`
	CauseKey      string          `json:"cause_key,omitempty"`
	Parked        *parkedEntry    `json:"parked,omitempty"`
}

func newJobEntry(j *driver.JobRecord) jobEntry {
	e := jobEntry{j.Consumer, j.Tenant, j.MessageKey, j.TimerID, j.State, cli.JSONTime(j.At), j.Cause.Consumer, j.Cause.MessageKey, nil}
	if j.Parked != nil {
		e.Parked = new(newParkedEntry(j.Parked))
	}
	return e
}

func newJobEntries(jobs []driver.JobRecord) []jobEntry {
	all := make([]jobEntry, len(jobs))
	for i := range jobs {
		all[i] = newJobEntry(&jobs[i])
	}
	return all
}

// foundJobs is an operations.FoundJobs as JSON. The output of "show" embeds it.
type foundJobs struct {
	Jobs       []jobEntry `json:"jobs,omitempty"`
	Incomplete bool       `json:"jobs_incomplete,omitempty"`
}

func newFoundJobs(found *operations.FoundJobs) foundJobs {
	return foundJobs{newJobEntries(found.Jobs), found.Gap() != ""}
}

// writeFoundJobs writes the jobs of "show", if there are any. isFirst says that no text precedes them.
func writeFoundJobs(w io.Writer, found *operations.FoundJobs, now time.Time, isFirst bool) {
	if len(found.Jobs) > 0 {
		if !isFirst {
			_, _ = fmt.Fprintln(w)
		}
		_, _ = fmt.Fprintln(w, "jobs and timers")
		writeJobs(w, found.Jobs, now)
	}
	if gap := found.Gap(); gap != "" {
		_, _ = fmt.Fprintln(w, gap)
	}
}

// writeJobs writes one line for each job. It does not cut a timer's id, because the user passes it to "timer" next.
func writeJobs(w io.Writer, jobs []driver.JobRecord, now time.Time) {
	type row = driver.JobRecord
	ofParked := func(cell func(*driver.ParkedRecord) string, otherwise func(*row) string) func(*row) string {
		return func(j *row) string {
			if j.Parked == nil {
				return otherwise(j)
			}
			return cell(j.Parked)
		}
	}
	blank := func(*row) string { return "" }
	writeColumns(w, jobs, []tableColumn[row]{
		{"JOB", always, func(j *row) string { return j.Consumer }},
		{"TENANT", ifFilled, func(j *row) string { return j.Tenant }},
		{"TIMER", ifFilled, func(j *row) string { return j.TimerID }},
		{"KEY", ifFilled, func(j *row) string { return display.Shortened(j.MessageKey, keyLimit) }},
		{"STATE", always, ofParked(parkedState, func(j *row) string { return string(j.State) })},
		{"WHEN", always, func(j *row) string { return display.Moment(j.At, now) }},
		{"CAUSE", ifFilled, func(j *row) string {
			return strings.TrimSpace(j.Cause.Consumer + " " + display.Shortened(j.Cause.MessageKey, keyLimit))
		}},
		{"PARKED ID", ifFilled, ofParked(func(p *driver.ParkedRecord) string { return strconv.FormatInt(p.ID, 10) }, blank)},
		{"ERROR", ifFilled, ofParked(func(p *driver.ParkedRecord) string { return display.Shortened(p.Error, errorLimit) }, blank)},
	})
}

// scheduledStats is a driver.ScheduledBacklog as JSON.
type scheduledStats struct {
	Destination string `json:"destination"`
	Messages    int64  `json:"messages"`
}

// scheduleEntry is an operations.Schedule as JSON.
type scheduleEntry struct {
	Name       string          `json:"name"`
	Expression string          `json:"expression"`
	Zone       string          `json:"zone"`
	LastSlot   *time.Time      `json:"last_slot"`
	NextSlot   *time.Time      `json:"next_slot"`
	Overdue    bool            `json:"overdue"`
	Change     *scheduleChange `json:"change,omitempty"`
}

type scheduleChange struct {
	Expression string     `json:"expression"`
	Zone       string     `json:"zone"`
	From       *time.Time `json:"from"`
}

func newScheduleEntry(s *operations.Schedule) scheduleEntry {
	e := scheduleEntry{s.Name, s.Expression, s.Zone, cli.JSONTime(s.LastSlot), cli.JSONTime(s.NextSlot), s.Overdue, nil}
	if c := s.Change; c != nil {
		e.Change = &scheduleChange{c.Expression, c.Zone, cli.JSONTime(c.From)}
	}
	return e
}

// writeScheduled writes the numbers of timers and scheduled messages in the output of "stats".
func (s *statsView) writeScheduled(w io.Writer) {
	if len(s.Scheduled) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w)
	type row = driver.ScheduledBacklog
	writeColumns(w, s.Scheduled, []tableColumn[row]{
		{"OUTBOX DESTINATION", always, func(b *row) string { return b.Destination }},
		{"TIMERS AND SCHEDULED MESSAGES", always, func(b *row) string {
			if b.Messages == operations.MaxCount {
				return "at least " + display.Grouped(b.Messages)
			}
			return display.Grouped(b.Messages)
		}},
	})
}

// writeSchedules writes the table of schedules in the output of "stats".
func (s *statsView) writeSchedules(w io.Writer) {
	if len(s.Schedules) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w)
	type row = operations.Schedule
	writeColumns(w, s.Schedules, []tableColumn[row]{
		{"SCHEDULE", always, func(c *row) string { return c.Name }},
		{"EXPRESSION", always, func(c *row) string { return c.Expression }},
		{"ZONE", always, func(c *row) string { return c.Zone }},
		{"LAST SLOT", always, func(c *row) string { return cmp.Or(display.Moment(c.LastSlot, s.now), "-") }},
		{"NEXT SLOT", always, func(c *row) string {
			if c.Overdue {
				return display.Moment(c.NextSlot, s.now) + ": overdue"
			}
			return display.Moment(c.NextSlot, s.now)
		}},
		{"CHANGE", ifFilled, func(c *row) string {
			if c.Change == nil {
				return ""
			}
			return fmt.Sprintf("%q in %s from %s", c.Change.Expression, c.Change.Zone, display.Moment(c.Change.From, s.now))
		}},
	})
}
