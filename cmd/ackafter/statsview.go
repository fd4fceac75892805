package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// statsView is what "stats" shows. The comments of operations.Stats explain the figures. The type implements view (see
// program.go): text writes the output for people, and data returns the value for --json.
type statsView struct {
	operations.Stats
	// partitions and ofOneConsumer say that --partitions and --consumer were given.
	partitions, ofOneConsumer bool
	horizons                  []inbox.Horizon
	now                       time.Time
}

func (s *statsView) data() any {
	data := stats{
		Rows: s.Keys, Estimated: s.Estimated, Bytes: s.Bytes, Consumers: []consumerStats{}, Relays: newInstances(s.Relays),
		Purge: purgeStats{cli.JSONTime(s.Purge.RecordedTo), s.Purge.Pending, s.Purge.Worker, cli.JSONTime(s.Purge.UpdatedAt)},
	}
	for i := range s.Consumers {
		data.Consumers = append(data.Consumers, newConsumerStats(&s.Consumers[i], &s.Stats))
	}
	data.Destinations = newDestinationStates(&s.Stats)
	data.UndonePartial = s.UndonePartial
	data.Repairs = s.Repairs
	for _, h := range s.horizons {
		data.Horizons = append(data.Horizons, horizon{h.Consumer, h.Source, cli.JSONPosition(h.Position), cli.JSONTime(h.EventTime), cli.JSONTime(h.UpdatedAt)})
	}
	if !s.ofOneConsumer {
		data.Outbox = []outboxStats{}
	}
	for _, b := range s.Outbox {
		data.Outbox = append(data.Outbox, outboxStats{b.Destination, b.Messages, b.Refused, cli.JSONTime(b.Oldest)})
	}
	for _, b := range s.Scheduled {
		data.Scheduled = append(data.Scheduled, scheduledStats{b.Destination, b.Messages})
	}
	for i := range s.Schedules {
		data.Schedules = append(data.Schedules, newScheduleEntry(&s.Schedules[i]))
	}
	data.Pauses = []pauseEntry{}
	for i := range s.Pauses {
		data.Pauses = append(data.Pauses, newPauseEntry(&s.Pauses[i]))
	}
	return data
}

func (s *statsView) text(w io.Writer) {
	size := "inbox: " + s.number(s.Keys) + " keys"
	if s.Bytes > 0 {
		size += ", " + display.Bytes(s.Bytes) + " with its indexes"
	}
	_, _ = fmt.Fprintln(w, size)
	if at := s.Purge.UpdatedAt; !at.IsZero() {
		_, _ = fmt.Fprintf(w, "purge: by %s, %s; ranges in their grace period: %s\n", display.Printable(s.Purge.Worker), display.Distance(at, s.now), display.Grouped(s.Purge.Pending))
	} else {
		_, _ = fmt.Fprintln(w, "purge: none yet")
	}
	s.writeStates(w)
	s.writePauses(w)
	if len(s.Consumers) == 0 {
		_, _ = fmt.Fprintln(w, "\nNo consumer has a key or a parked message in this database.")
		s.writeHorizons(w)
		s.writeOutbox(w)
		return
	}
	_, _ = fmt.Fprintln(w)
	t := newTable(w)
	t.row("CONSUMER", "KEYS", "EXPIRED", "LAST MINUTE", "LAST HOUR", "RETENTION", "RUNNING", "LAST SEEN")
	for i := range s.Consumers {
		c := &s.Consumers[i]
		minute := "-"
		hour := "-"
		if c.Retention > 0 {
			minute = display.Grouped(c.LastMinute)
			hour = display.Grouped(c.LastHour)
		}
		t.row(c.Name, s.number(c.Keys), display.Grouped(c.Expired), minute, hour, retentionText(c), display.Grouped(c.Instances), since(c.LastSeen, s.now))
	}
	t.flush()
	_, _ = fmt.Fprintln(w)
	t = newTable(w)
	t.row("CONSUMER", "PARKED", "WAITING", "DEAD", "CONFLICTS", "OUTSIDE WINDOW", "THEIR DUPLICATES", "OLDEST")
	for i := range s.Consumers {
		c := &s.Consumers[i]
		t.row(c.Name, display.Grouped(c.Retry), display.Grouped(c.Waiting), display.Grouped(c.Dead), display.Grouped(c.Conflicts), display.Grouped(c.OutsideWindow), display.Grouped(c.Duplicates), since(c.OldestParked, s.now))
	}
	t.flush()
	s.writeSchedules(w)
	s.writeUnfinished(w)
	s.writeRepairs(w)
	s.writeHorizons(w)
	s.writeOutbox(w)
}

// writeUnfinished writes the counts of unfinished pipeline runs and of notices, for the consumers that have any. A
// notice records an external call whose key was deleted before its run had finished.
func (s *statsView) writeUnfinished(w io.Writer) {
	if s.UnfinishedUnknown {
		_, _ = fmt.Fprintln(w, "\nUnfinished runs are not counted, because there are too many steps. See \"ackafter pipeline list\".")
	}
	affected := slices.DeleteFunc(slices.Clone(s.Consumers), func(c operations.ConsumerStats) bool { return c.Unfinished+c.Notices == 0 })
	if len(affected) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w)
	t := newTable(w)
	t.row("CONSUMER", "UNFINISHED AFTER A CALL", "NOTICES")
	for i := range affected {
		c := &affected[i]
		t.row(c.Name, countUnless(s.UnfinishedUnknown, c.Unfinished), display.Grouped(c.Notices))
	}
	t.flush()
	_, _ = fmt.Fprintln(w, `"ackafter pipeline list" shows their calls.`)
}

func countUnless(unknown bool, n int64) string {
	if unknown {
		return "-"
	}
	return display.Grouped(n)
}

// writeHorizons writes, with --partitions, up to which position and event time each source's keys are purged.
func (s *statsView) writeHorizons(w io.Writer) {
	switch {
	case !s.partitions:
		return
	case len(s.horizons) == 0:
		_, _ = fmt.Fprintln(w, "\nNo source partition has been seen yet.")
		return
	}
	_, _ = fmt.Fprintln(w)
	t := newTable(w)
	t.row("CONSUMER", "SOURCE", "PURGED UP TO POSITION", "UP TO EVENT TIME", "RECORDED")
	for _, h := range s.horizons {
		source := cmp.Or(h.Source, "(whole consumer)")
		t.row(h.Consumer, source, cmp.Or(h.Position.String(), "-"), cmp.Or(display.Moment(h.EventTime, s.now), "-"), since(h.UpdatedAt, s.now))
	}
	t.flush()
}

// writeOutbox writes the backlog of each outbox destination, its scheduled messages, and then the relays that publish them.
func (s *statsView) writeOutbox(w io.Writer) {
	defer s.writeRelays(w)
	defer s.writeScheduled(w)
	if len(s.Outbox) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w)
	t := newTable(w)
	t.row("OUTBOX DESTINATION", "BACKLOG", "REFUSED", "OLDEST")
	for _, b := range s.Outbox {
		t.row(b.Destination, display.Grouped(b.Messages), display.Grouped(b.Refused), since(b.Oldest, s.now))
	}
	t.flush()
}

// number formats a key count, with "~" if it is an estimate.
func (s *statsView) number(n int64) string {
	if s.Estimated {
		return "~" + display.Grouped(n)
	}
	return display.Grouped(n)
}

func since(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return display.Distance(t, now)
}

func retentionText(c *operations.ConsumerStats) string {
	switch {
	case !c.Registered:
		return "never ran"
	case c.Retention < 0:
		return "forever"
	}
	return display.Span(c.Retention)
}

// instance is a driver.Instance as JSON.
type instance struct {
	Worker      string             `json:"worker"`
	Destination string             `json:"destination,omitempty"`
	Live        bool               `json:"live"`
	Stopped     bool               `json:"stopped"`
	Started     *time.Time         `json:"started"`
	Beat        *time.Time         `json:"last_heartbeat"`
	Endpoints   []string           `json:"endpoints"`
	Group       string             `json:"group,omitempty"`
	State       driver.WorkState   `json:"state,omitempty"`
	Pause       driver.PauseReport `json:"pause,omitempty"`
	stateCause
}

// stateCause is the reason and the error of a driver.WorkStatus as JSON.
type stateCause struct {
	Reason string `json:"state_reason,omitempty"`
	Error  string `json:"state_error,omitempty"`
}

// destinationState is a workstate.Destination as JSON.
type destinationState struct {
	Destination string           `json:"destination"`
	State       driver.WorkState `json:"state"`
	Since       *time.Time       `json:"state_since"`
	NotPaused   []string         `json:"not_paused,omitempty"`
	stateCause
}

func newDestinationStates(s *operations.Stats) []destinationState {
	all := []destinationState{}
	for _, d := range workstate.Destinations(s.Relays, s.Pauses) {
		all = append(all, destinationState{d.Name, d.State, cli.JSONTime(d.Since), d.NotPaused, stateCause{d.Reason, d.Error}})
	}
	return all
}

// runningKey is an operations.RunningKey as JSON.
type runningKey struct {
	Consumer   string     `json:"consumer"`
	Tenant     string     `json:"tenant,omitempty"`
	MessageKey string     `json:"message_key"`
	Since      *time.Time `json:"since"`
}

// consumerState is an operations.ConsumerState as JSON.
type consumerState struct {
	State     driver.WorkState `json:"state"` // empty: no instance reports
	Since     *time.Time       `json:"state_since"`
	Lag       *int64           `json:"lag"` // null: unknown
	Running   []runningKey     `json:"running"`
	Reports   []instance       `json:"reports"`
	NotPaused []string         `json:"not_paused,omitempty"`
	stateCause
}

func newInstances(reports []driver.Instance) []instance {
	all := make([]instance, len(reports))
	for n := range reports {
		i := &reports[n]
		all[n] = instance{
			i.Worker, i.Destination, i.Live, i.Stopped, cli.JSONTime(i.Started), cli.JSONTime(i.Beat), append([]string{}, i.Endpoints...), i.Group,
			i.State, i.Pause, stateCause{i.Reason, i.Error},
		}
	}
	return all
}

func newConsumerState(c *operations.ConsumerState) consumerState {
	j := consumerState{
		State: c.State, Since: cli.JSONTime(c.Since), Running: []runningKey{}, Reports: newInstances(c.Reports),
		NotPaused: c.NotPaused, stateCause: stateCause{c.Reason, c.Error},
	}
	if c.LagKnown {
		j.Lag = &c.Lag
	}
	for _, r := range c.Running {
		j.Running = append(j.Running, runningKey{r.Consumer, r.Tenant, r.MessageKey, cli.JSONTime(r.Since)})
	}
	return j
}

// shownKeys is how many running keys of a consumer "stats" prints.
const shownKeys = 3

// writeStates lists the consumers that have a state, the worst first.
func (s *statsView) writeStates(w io.Writer) {
	type row struct {
		Name string
		operations.ConsumerState
	}
	var rows []row
	for i := range s.Consumers {
		if name := s.Consumers[i].Name; s.States[name].State != "" {
			rows = append(rows, row{name, s.States[name]})
		}
	}
	if len(rows) == 0 {
		return
	}
	slices.SortStableFunc(rows, func(a, b row) int { return workstate.TroubleFirst(a.Status(), b.Status()) })
	_, _ = fmt.Fprintln(w)
	writeColumns(w, rows, []tableColumn[row]{
		{"CONSUMER", always, func(c *row) string { return c.Name }},
		{"STATE", always, func(c *row) string { return s.stateText(c.Status()) }},
		{"LAG", ifFilled, func(c *row) string {
			if !c.LagKnown {
				return "unknown"
			}
			return display.Grouped(c.Lag)
		}},
		{"OLDEST RUNNING KEYS", ifFilled, func(c *row) string {
			var keys []string
			for _, r := range c.Running[:min(len(c.Running), shownKeys)] {
				keys = append(keys, display.Shortened(r.MessageKey, keyLimit)+" ("+display.Span(max(s.now.Sub(r.Since), 0))+")")
			}
			return strings.Join(keys, ", ")
		}},
	})
	for _, c := range rows {
		writeCause(w, c.Name, c.Status(), c.NotPaused)
	}
}

func (s *statsView) stateText(status driver.WorkStatus) string {
	if status.Since.IsZero() {
		return string(status.State)
	}
	return string(status.State) + " since " + display.Moment(status.Since, s.now)
}

// writeCause writes the lines below a table of states that explain the state of one consumer or destination. notPaused
// names the processes that have not confirmed a pause.
func writeCause(w io.Writer, name string, status driver.WorkStatus, notPaused []string) {
	if status.Reason != "" {
		_, _ = fmt.Fprintln(w, display.Printable(name+" is "+string(status.State)+": "+workstate.Cause(status)))
	}
	if len(notPaused) > 0 {
		_, _ = fmt.Fprintln(w, display.Printable(name+": the pause is not confirmed by "+strings.Join(notPaused, ", ")))
	}
}

func (s *statsView) writeRelays(w io.Writer) {
	if len(s.Relays) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w)
	type row = driver.Instance
	writeColumns(w, s.Relays, []tableColumn[row]{
		{"RELAY OF", always, func(i *row) string { return i.Destination }},
		{"TARGET", always, func(i *row) string { return cmp.Or(strings.Join(i.Endpoints, ", "), "unknown") }},
		{"PROCESS", always, func(i *row) string { return i.Worker }},
		{"STATE", always, func(i *row) string { return cmp.Or(s.stateText(workstate.Of(i)), "live") }},
	})
	for _, d := range workstate.Destinations(s.Relays, s.Pauses) {
		writeCause(w, d.Name, d.WorkStatus, d.NotPaused)
	}
}

// writeRepairs lists the open repairs, and the consumers with undone keys: keys that "forget --undo" has deleted, and
// whose messages have not run again.
func (s *statsView) writeRepairs(w io.Writer) {
	if len(s.Repairs) > 0 {
		_, _ = fmt.Fprintln(w)
		writeRepairs(w, s.Repairs)
	}
	affected := slices.DeleteFunc(slices.Clone(s.Consumers), func(c operations.ConsumerStats) bool { return c.Undone == 0 })
	if len(affected) > 0 {
		_, _ = fmt.Fprintln(w)
		t := newTable(w)
		t.row("CONSUMER", "UNDONE AND NOT RUN AGAIN")
		for i := range affected {
			t.row(affected[i].Name, display.Grouped(affected[i].Undone))
		}
		t.flush()
		_, _ = fmt.Fprintln(w, `"ackafter repair plan --undone" runs their messages.`)
	}
	if s.UndonePartial {
		_, _ = fmt.Fprintln(w, "\nNot all undone keys are counted, because there are too many actions.")
	}
}
