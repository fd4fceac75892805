package main

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// record is a row of the inbox as JSON.
type record struct {
	Consumer    string       `json:"consumer"`
	Tenant      string       `json:"tenant,omitempty"`
	MessageKey  string       `json:"message_key"`
	Status      inbox.Status `json:"status"`
	ProcessedAt *time.Time   `json:"processed_at"`
	Worker      string       `json:"worker"`
	Source      string       `json:"source"`
	Position    *int64       `json:"position"`
	MessageID   string       `json:"message_id"`
	EventTime   *time.Time   `json:"event_time"`
	Attempts    int          `json:"attempts"`
	ExpiresAt   *time.Time   `json:"expires_at"`
	Expired     bool         `json:"expired"`
	TraceID     string       `json:"trace_id"`
	Fingerprint string       `json:"fingerprint"`
	// Behind reports that the horizon has passed the row, so the purge will delete it.
	Behind bool `json:"behind_horizon"`
	// ResultBytes is null when no result is stored.
	ResultBytes *int `json:"result_bytes"`
	// Result is set only with --full.
	Result json.RawMessage `json:"result,omitempty"`
	// Replays counts the duplicates that arrived after the key was handled.
	Replays replays `json:"replays"`
	// Steps is set for a pipeline run.
	Steps []step `json:"steps,omitempty"`
	// ResultBase64 replaces Result if the result is not JSON.
	ResultBase64 []byte `json:"result_base64,omitempty"`
	Skipped      string `json:"skipped,omitempty"`
	HTTPStatus   int    `json:"http_status,omitempty"`
}

func newRecord(r *operations.KeyRecord, now time.Time, full bool) record {
	j := record{
		Consumer: r.Consumer, Tenant: r.Tenant, MessageKey: r.MessageKey, Status: r.Status,
		ProcessedAt: cli.JSONTime(r.ProcessedAt), Worker: r.Worker, Source: r.Source, MessageID: r.MessageID,
		EventTime: cli.JSONTime(r.EventTime), Attempts: r.Attempts, ExpiresAt: cli.JSONTime(r.ExpiresAt), Expired: expired(r, now),
		TraceID: r.TraceID, Fingerprint: hex.EncodeToString(r.Fingerprint), Position: cli.JSONPosition(r.Position),
		Behind: r.Covered && expired(r, now), Replays: newReplays(r.Replays), Steps: newSteps(r.Steps, full),
		Skipped: r.Skipped, HTTPStatus: r.HTTPStatus(),
	}
	if r.Result != nil {
		n := len(r.Result)
		j.ResultBytes = &n
	}
	switch {
	case r.Result == nil || !full:
	case json.Valid(r.Result):
		j.Result = r.Result
	default:
		j.ResultBase64 = r.Result
	}
	return j
}

// expired reports whether the key's retention has ended.
func expired(r *operations.KeyRecord, now time.Time) bool {
	return !r.ExpiresAt.IsZero() && !r.ExpiresAt.After(now)
}

// writeRecord writes a record as text. With full, it includes the stored result.
func writeRecord(w io.Writer, r *operations.KeyRecord, now time.Time, full bool) {
	_, _ = fmt.Fprintln(w, display.Printable(owner(r.Key)))
	t := newTable(w)
	line := func(name, value string) { t.field("  "+name, value) }
	if r.Status == inbox.StatusProcessing {
		line("claimed", display.Moment(r.ProcessedAt, now))
		line("status", "processing: not finished yet")
	} else {
		line("handled", display.Moment(r.ProcessedAt, now))
	}
	line("outcome", outcomeOf(r))
	line("by worker", r.Worker)
	line("from", display.Place(r.Source, r.Position.String()))
	line("message id", r.MessageID)
	line("event time", display.Moment(r.EventTime, now))
	line("attempts", fmt.Sprint(r.Attempts))
	line("replays", replayLine(r.Replays, now))
	line("window", window(r, now))
	line("trace id", r.TraceID)
	line("fingerprint", fingerprint(r.Fingerprint))
	if !full || r.Result == nil {
		hint := ""
		if r.Result != nil {
			hint = " (--full shows it)"
		}
		line("result", resultSize(r.Result)+hint)
		t.flush()
		return
	}
	line("result", resultSize(r.Result)+":")
	t.flush()
	_, _ = fmt.Fprintln(w, indented(display.Block(display.PrettyJSON(r.Result)), "    "))
}

// outcomeOf returns a skip with its reason, or the status of an HTTP response. It is empty for other keys.
func outcomeOf(r *operations.KeyRecord) string {
	if status := r.HTTPStatus(); status != 0 {
		return fmt.Sprint("answered ", status)
	} else if r.Skipped != "" {
		return "skipped: " + r.Skipped
	}
	return ""
}

// owner names the consumer and tenant of a key.
func owner(k inbox.Key) string {
	if k.Tenant == "" {
		return "consumer " + k.Consumer
	}
	return "consumer " + k.Consumer + ", tenant " + k.Tenant
}

func indented(text, by string) string {
	return by + strings.ReplaceAll(text, "\n", "\n"+by)
}
