package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/display"
)

// instance is a driver.Instance as JSON.
type instance struct {
	Worker      string           `json:"worker"`
	Destination string           `json:"destination,omitempty"`
	Live        bool             `json:"live"`
	Stopped     bool             `json:"stopped"`
	Started     *time.Time       `json:"started"`
	Beat        *time.Time       `json:"last_heartbeat"`
	Endpoints   []string         `json:"endpoints"`
	Group       string           `json:"group,omitempty"`
	State       driver.WorkState `json:"state,omitempty"`
}

// runningKey is an inboxadmin.RunningKey as JSON.
type runningKey struct {
	Consumer   string     `json:"consumer"`
	Tenant     string     `json:"tenant,omitempty"`
	MessageKey string     `json:"message_key"`
	Since      *time.Time `json:"since"`
}

// consumerState is an inboxadmin.ConsumerState as JSON.
type consumerState struct {
	State   driver.WorkState `json:"state"` // empty: no instance reports
	Since   *time.Time       `json:"state_since"`
	Lag     *int64           `json:"lag"` // null: unknown
	Running []runningKey     `json:"running"`
	Reports []instance       `json:"reports"`
}

func newInstances(reports []driver.Instance) []instance {
	all := make([]instance, len(reports))
	for n := range reports {
		i := &reports[n]
		all[n] = instance{i.Worker, i.Destination, i.Live, i.Stopped, jsonTime(i.Started), jsonTime(i.Beat), append([]string{}, i.Endpoints...), i.Group, i.State}
	}
	return all
}

func newConsumerState(c *inboxadmin.ConsumerState) consumerState {
	j := consumerState{State: c.State, Since: jsonTime(c.Since), Running: []runningKey{}, Reports: newInstances(c.Reports)}
	if c.LagKnown {
		j.Lag = &c.Lag
	}
	for _, r := range c.Running {
		j.Running = append(j.Running, runningKey{r.Consumer, r.Tenant, r.MessageKey, jsonTime(r.Since)})
	}
	return j
}

// shownKeys is how many running keys of a consumer "stats" prints.
const shownKeys = 3

// writeStates lists the consumers that have a state.
func (s *statsView) writeStates(w io.Writer) {
	type row struct {
		Name string
		inboxadmin.ConsumerState
	}
	var rows []row
	for i := range s.Consumers {
		if name := s.Consumers[i].Name; s.States[name].State != "" {
			rows = append(rows, row{name, s.States[name]})
		}
	}
	if s.InstancesErr != nil {
		_, _ = fmt.Fprintf(w, "instances: their state is unknown: %s\n", display.Printable(s.InstancesErr.Error()))
	}
	if len(rows) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w)
	writeColumns(w, rows, []tableColumn[row]{
		{"CONSUMER", false, func(c *row) string { return c.Name }},
		{"STATE", false, func(c *row) string { return string(c.State) + " since " + display.Moment(c.Since, s.now) }},
		{"LAG", true, func(c *row) string {
			if !c.LagKnown {
				return ""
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
		{"STATE", false, func(i *row) string {
			if i.Live {
				return "live"
			}
			return "down since " + display.Moment(i.Beat, s.now)
		}},
	})
}
