package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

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
	j := consumerState{State: c.State, Since: cli.JSONTime(c.Since), Running: []runningKey{}, Reports: newInstances(c.Reports)}
	j.NotPaused = c.NotPaused
	j.stateCause = stateCause{c.Reason, c.Error}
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
		{"CONSUMER", false, func(c *row) string { return c.Name }},
		{"STATE", false, func(c *row) string { return s.stateText(c.Status()) }},
		{"LAG", true, func(c *row) string {
			if !c.LagKnown {
				return "unknown"
			}
			return display.Grouped(c.Lag)
		}},
		{"OLDEST RUNNING KEYS", true, func(c *row) string {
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

// writeCause explains a state below its table.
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
		{"RELAY OF", false, func(i *row) string { return i.Destination }},
		{"TARGET", false, func(i *row) string { return cmp.Or(strings.Join(i.Endpoints, ", "), "unknown") }},
		{"PROCESS", false, func(i *row) string { return i.Worker }},
		{"STATE", false, func(i *row) string { return cmp.Or(s.stateText(workstate.Of(i)), "live") }},
	})
	for _, d := range workstate.Destinations(s.Relays, s.Pauses) {
		writeCause(w, d.Name, d.WorkStatus, d.NotPaused)
	}
}
