package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/display"
)

// step is a driver.Step as JSON.
type step struct {
	Name          string            `json:"name"`
	Kind          string            `json:"kind"`
	Status        driver.StepStatus `json:"status"`
	Attempts      int               `json:"attempts"`
	CorrelationID string            `json:"correlation_id"`
	StartedAt     *time.Time        `json:"started_at"`
	FinishedAt    *time.Time        `json:"finished_at"`
	Error         string            `json:"error"`
	// Request and Result are set only with --full.
	Request json.RawMessage `json:"request,omitempty"`
	Result  json.RawMessage `json:"result,omitempty"`
}

func newSteps(steps []driver.Step, full bool) []step {
	var all []step
	for i := range steps {
		x := &steps[i]
		s := step{
			Name: x.Name, Kind: x.Kind, Status: x.Status, Attempts: x.Attempts, CorrelationID: x.CorrelationID,
			StartedAt: cli.JSONTime(x.StartedAt), FinishedAt: cli.JSONTime(x.FinishedAt), Error: x.Error,
		}
		if full {
			s.Request = asJSON(x.Request)
			s.Result = asJSON(x.Result)
		}
		all = append(all, s)
	}
	return all
}

// asJSON returns b as it is when it is JSON, else as a string.
func asJSON(b []byte) json.RawMessage {
	if b == nil || json.Valid(b) {
		return b
	}
	text, err := json.Marshal(string(b))
	if err != nil {
		return nil
	}
	return text
}

// writeSteps writes the steps of one pipeline run as text.
func writeSteps(w io.Writer, steps []driver.Step, now time.Time, full bool) {
	t := newTable(w)
	t.row("STEP", "KIND", "STATUS", "ATTEMPTS", "BEGAN", "TOOK", "CORRELATION ID", "ERROR")
	for i := range steps {
		x := &steps[i]
		took := ""
		if !x.FinishedAt.IsZero() {
			took = x.FinishedAt.Sub(x.StartedAt).Round(time.Millisecond).String()
		}
		t.row(x.Name, x.Kind, stepStatus(x), strconv.Itoa(x.Attempts), display.Moment(x.StartedAt, now), took, x.CorrelationID, display.Shortened(x.Error, errorLimit))
	}
	t.flush()
	for i := range steps {
		x := &steps[i]
		for _, part := range []struct {
			name string
			text []byte
		}{{"request", x.Request}, {"result", x.Result}} {
			if full && part.text != nil {
				_, _ = fmt.Fprintf(w, "%s of %s:\n%s\n", part.name, display.Printable(x.Name), indented(display.Block(display.PrettyJSON(part.text)), "    "))
			}
		}
	}
}

func stepStatus(x *driver.Step) string {
	switch x.Status {
	case driver.StepStarted:
		return "started, may have happened"
	case driver.StepFailed:
		return "has not happened"
	}
	return string(x.Status)
}
