package main

import (
	"encoding/hex"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/text/display"
)

// parkedEntry is a row of the parked table as JSON, without the message's content. Lists and exports use it.
type parkedEntry struct {
	ID         int64              `json:"id"`
	Consumer   string             `json:"consumer"`
	Tenant     string             `json:"tenant,omitempty"`
	MessageKey string             `json:"message_key"`
	State      driver.ParkedState `json:"state"`
	Reason     inbox.Reason       `json:"reason"`
	Error      string             `json:"error"`
	// Failure identifies the group of similar errors, as for --failure.
	Failure     string     `json:"failure"`
	Attempts    int        `json:"attempts"`
	Duplicates  int        `json:"duplicates"`
	ParkedAt    *time.Time `json:"parked_at"`
	UpdatedAt   *time.Time `json:"updated_at"`
	NextAttempt *time.Time `json:"next_attempt"`
	LeasedUntil *time.Time `json:"leased_until"`
	// Died is when the message became a dead letter or was discarded. CopyAt is when its copy is due to be published to
	// a broker, and CopiedAt is when that was done.
	Died        *time.Time `json:"died"`
	CopyAt      *time.Time `json:"copy_at"`
	CopiedAt    *time.Time `json:"copied_at"`
	Worker      string     `json:"worker"`
	Lane        string     `json:"lane,omitempty"`
	Source      string     `json:"source"`
	Position    *int64     `json:"position"`
	MessageID   string     `json:"message_id"`
	MessageTime *time.Time `json:"message_time"`
	EventTime   *time.Time `json:"event_time"`
	Fingerprint string     `json:"fingerprint"`
	// Overtaken marks a dead letter after which a later message of its lane has run.
	Overtaken bool `json:"overtaken,omitempty"`
}

// parkedMessage is a row of the parked table as JSON, with the size of its message and optionally the content.
type parkedMessage struct {
	parkedEntry
	BodyBytes   int `json:"body_bytes"`
	HeaderCount int `json:"header_count"`
	// Content is set only with --body.
	Content *file.Content `json:"content,omitempty"`
}

func newParkedEntry(r *driver.ParkedRecord) parkedEntry {
	m := messageOf(r)
	return parkedEntry{
		ID: r.ID, Consumer: r.Consumer, Tenant: r.Tenant, MessageKey: r.MessageKey,
		State: r.State, Reason: r.Reason, Error: r.Error, Failure: r.Failure, Attempts: r.Attempts, Duplicates: r.Duplicates,
		ParkedAt: cli.JSONTime(r.ParkedAt), UpdatedAt: cli.JSONTime(r.UpdatedAt), NextAttempt: cli.JSONTime(r.NextAttempt),
		LeasedUntil: cli.JSONTime(r.LeasedUntil), Died: cli.JSONTime(r.Died), CopyAt: cli.JSONTime(r.CopyAt), CopiedAt: cli.JSONTime(r.CopiedAt), Worker: r.Worker, Lane: r.Lane,
		Source: m.Source, MessageID: m.ID, MessageTime: cli.JSONTime(m.Time), EventTime: cli.JSONTime(r.EventTime),
		Fingerprint: hex.EncodeToString(r.Fingerprint), Position: cli.JSONPosition(m.Position), Overtaken: operations.IsOvertaken(r),
	}
}

// newParkedMessage returns the JSON form of a row, without the message's content.
func newParkedMessage(r *driver.ParkedRecord) parkedMessage {
	m := messageOf(r)
	return parkedMessage{parkedEntry: newParkedEntry(r), BodyBytes: len(m.Body), HeaderCount: len(m.Headers)}
}

// newWholeMessage returns the JSON form of a row, with the message's body, headers and broker key.
func newWholeMessage(r *driver.ParkedRecord) parkedMessage {
	p := newParkedMessage(r)
	p.Content = file.NewContent(messageOf(r))
	return p
}

// messageOf returns the message of r, or an empty message if r has none.
func messageOf(r *driver.ParkedRecord) *broker.Message {
	if r.Message == nil {
		return &broker.Message{}
	}
	return r.Message
}

// parkedState returns the state of a row for people.
func parkedState(r *driver.ParkedRecord) string {
	if operations.IsOvertaken(r) {
		return string(r.State) + ", overtaken"
	}
	return string(r.State)
}

// errorLimit and keyLimit are the maximum numbers of characters that a table shows of an error and of a key.
const errorLimit, keyLimit = 60, 40

// writeParkedTable writes one line for each parked message.
func writeParkedTable(w io.Writer, rows []driver.ParkedRecord, now time.Time) {
	writeColumns(w, rows, []tableColumn[driver.ParkedRecord]{
		{"ID", always, func(r *driver.ParkedRecord) string { return strconv.FormatInt(r.ID, 10) }},
		{"CONSUMER", always, func(r *driver.ParkedRecord) string { return r.Consumer }},
		{"TENANT", ifFilled, func(r *driver.ParkedRecord) string { return r.Tenant }},
		{"KEY", always, func(r *driver.ParkedRecord) string { return display.Shortened(r.MessageKey, keyLimit) }},
		{"STATE", always, parkedState},
		{"REASON", always, func(r *driver.ParkedRecord) string { return string(r.Reason) }},
		{"ATTEMPTS", always, func(r *driver.ParkedRecord) string { return strconv.Itoa(r.Attempts) }},
		{"DUPLICATES", always, func(r *driver.ParkedRecord) string { return strconv.Itoa(r.Duplicates) }},
		{"PARKED", always, func(r *driver.ParkedRecord) string { return display.Distance(r.ParkedAt, now) }},
		{"NEXT", ifFilled, func(r *driver.ParkedRecord) string { return countdown(r.NextAttempt, now, "due") }},
		{"LEASED", ifFilled, func(r *driver.ParkedRecord) string { return countdown(r.LeasedUntil, now, "expired") }},
		{"ERROR", always, func(r *driver.ParkedRecord) string { return display.Shortened(r.Error, errorLimit) }},
	})
}

// tableColumn is a column of a table whose rows have type R.
type tableColumn[R any] struct {
	name  string
	shown visibility
	cell  func(r *R) string
}

// visibility says when a table has a column.
type visibility int

const (
	always   visibility = iota
	ifFilled            // only if one of its cells is not empty
)

// writeColumns writes a heading, and one line per row.
func writeColumns[R any](w io.Writer, rows []R, columns []tableColumn[R]) {
	t := newTable(w)
	table := make([][]string, 1+len(rows))
	for _, c := range columns {
		cells := make([]string, len(rows))
		filled := c.shown == always
		for i := range rows {
			cells[i] = c.cell(&rows[i])
			filled = filled || cells[i] != ""
		}
		if !filled {
			continue
		}
		table[0] = append(table[0], c.name)
		for i := range cells {
			table[i+1] = append(table[i+1], cells[i])
		}
	}
	for _, line := range table {
		t.row(line...)
	}
	t.flush()
}

// countdown formats the time left until t. It returns the text passed if t is not in the future, and "" for a zero t.
func countdown(t, now time.Time, passed string) string {
	switch {
	case t.IsZero():
		return ""
	case !t.After(now):
		return passed
	}
	return display.Distance(t, now)
}

// copyTime formats when the copy of a dead letter will be published to a broker. It is empty if no copy is pending.
func copyTime(r *driver.ParkedRecord, now time.Time) string {
	switch {
	case r.CopyAt.IsZero():
		return ""
	case !r.CopyAt.After(now):
		return "now"
	}
	return display.Moment(r.CopyAt, now)
}

// writeParked writes every field of a row. With withBody, it includes the message.
func writeParked(w io.Writer, r *driver.ParkedRecord, now time.Time, withBody bool) {
	m := messageOf(r)
	t := newTable(w)
	t.field("id", strconv.FormatInt(r.ID, 10))
	t.field("consumer", r.Consumer)
	t.field("tenant", r.Tenant)
	t.field("key", r.MessageKey)
	t.field("state", parkedState(r))
	if operations.IsOvertaken(r) {
		t.field("to decide", display.Overtaken)
	}
	t.field("reason", string(r.Reason))
	// A discard replaces the error with the operator's note.
	var stack string
	if r.State == driver.ParkedDiscarded {
		t.field("note", r.Error)
	} else {
		var text string
		text, stack = cutStack(r.Error)
		t.field("error", text)
	}
	t.field("failure", r.Failure)
	t.field("attempts", strconv.Itoa(r.Attempts))
	t.field("duplicates", strconv.Itoa(r.Duplicates))
	t.field("parked", display.Moment(r.ParkedAt, now))
	t.field("updated", display.Moment(r.UpdatedAt, now))
	t.field("next attempt", display.Moment(r.NextAttempt, now))
	t.field("leased until", display.Moment(r.LeasedUntil, now))
	if r.State == driver.ParkedDiscarded {
		t.field("discarded", display.Moment(r.Died, now))
	} else {
		t.field("dead since", display.Moment(r.Died, now))
	}
	t.field("copied", display.Moment(r.CopiedAt, now))
	t.field("copy due", copyTime(r, now))
	t.field("by worker", r.Worker)
	if withBody {
		t.field("lane", r.Lane)
	}
	t.field("from", display.Place(m.Source, m.Position.String()))
	t.field("message id", m.ID)
	t.field("message time", display.Moment(m.Time, now))
	t.field("event time", display.Moment(r.EventTime, now))
	t.field("fingerprint", fingerprint(r.Fingerprint))
	hint := ""
	if !withBody {
		hint = " (--body shows it)"
	}
	t.field("message", fmt.Sprintf("body of %s bytes, %d headers%s", display.Grouped(int64(len(m.Body))), len(m.Headers), hint))
	t.flush()
	if stack != "" {
		_, _ = fmt.Fprintf(w, "\nstack:\n%s\n", indented(display.Block([]byte(stack)), "  "))
	}
	if withBody {
		writeMessage(w, m)
	}
}

// cutStack splits the stored error of a panic into its text and its stack trace. stack is empty for other errors.
func cutStack(stored string) (text, stack string) {
	if i := strings.Index(stored, "\ngoroutine "); i >= 0 {
		return stored[:i], stored[i+1:]
	}
	return stored, ""
}

// writeMessage writes the broker key, headers and body.
func writeMessage(w io.Writer, m *broker.Message) {
	if m.Key != nil {
		_, _ = fmt.Fprintf(w, "\nbroker key:\n%s\n", indented(display.Block(m.Key), "  "))
	}
	if len(m.Headers) > 0 {
		_, _ = fmt.Fprintln(w, "\nheaders:")
		t := newTable(w)
		for _, h := range m.Headers {
			t.row("  "+h.Name, string(h.Value))
		}
		t.flush()
	}
	switch {
	case m.Body == nil:
		_, _ = fmt.Fprintln(w, "\nno body")
	case len(m.Body) == 0:
		_, _ = fmt.Fprintln(w, "\nempty body")
	default:
		_, _ = fmt.Fprintf(w, "\nbody:\n%s\n", indented(display.Block(m.Body), "  "))
	}
}

// fingerprint returns the beginning of a hash, enough to compare by eye.
func fingerprint(b []byte) string {
	const short = 6
	return hex.EncodeToString(b[:min(len(b), short)])
}
