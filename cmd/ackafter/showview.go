package main

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/text/display"
)

// keyView is the output of "ackafter show": everything that the inbox knows about one message key. The type implements
// view (see program.go): text writes the output for people, and data returns the value for --json.
type keyView struct {
	key string
	// records has the key's rows in the table inbox, one for each consumer and tenant. running has the handlers that
	// were running with the key at their last heartbeat. similar has other keys that the user may mean.
	records []operations.KeyRecord
	parked  []driver.ParkedRecord
	actions []operations.PastAction
	running []operations.RunningKey
	similar operations.SearchResult
	// jobs has the jobs and timers that the key finds.
	jobs operations.FoundJobs
	now  time.Time
	// full is the value of --full.
	full bool
}

// known reports whether the inbox has anything about the key itself.
func (v *keyView) known() bool { return len(v.records)+len(v.parked)+len(v.actions)+len(v.running) > 0 }

// namesJob reports whether the key is the whole key, timer's id or cause of a job.
func (v *keyView) namesJob() bool {
	return slices.ContainsFunc(v.jobs.Jobs, func(j driver.JobRecord) bool {
		return slices.Contains([]string{j.MessageKey, j.TimerID, j.Cause.MessageKey}, column.Stored(v.key))
	})
}

func (v *keyView) data() any {
	data := struct {
		Key     string        `json:"key"`
		Records []record      `json:"records"`
		Parked  []parkedEntry `json:"parked"`
		Matches []keyMatch    `json:"matches,omitempty"`
		More    bool          `json:"more_matches,omitempty"`
		Actions []pastAction  `json:"actions,omitempty"`
		Running []runningKey  `json:"running,omitempty"`
		foundJobs
	}{v.key, []record{}, []parkedEntry{}, newKeyMatches(v.similar), hasMore(v.similar), v.pastActions(), nil, newFoundJobs(&v.jobs)}
	for _, r := range v.running {
		data.Running = append(data.Running, runningKey{r.Consumer, r.Tenant, r.MessageKey, cli.JSONTime(r.Since)})
	}
	for i := range v.records {
		data.Records = append(data.Records, newRecord(&v.records[i], v.now, v.full))
	}
	for i := range v.parked {
		data.Parked = append(data.Parked, newParkedEntry(&v.parked[i]))
	}
	return data
}

func (v *keyView) text(w io.Writer) {
	if v.known() {
		v.history(w)
		v.writeActions(w)
		if len(v.similar.Keys) > 0 {
			_, _ = fmt.Fprint(w, "\nkeys with further parts\n")
		}
	}
	if len(v.similar.Keys) > 0 {
		writeMatches(w, v.similar, v.now)
	}
	if hasMore(v.similar) {
		_, _ = fmt.Fprintln(w, "There are more: ackafter show --prefix lists up to --limit keys.")
	}
	writeFoundJobs(w, &v.jobs, v.now, !v.known() && len(v.similar.Keys) == 0)
}

// history writes what is known about the key itself.
func (v *keyView) history(w io.Writer) {
	_, _ = fmt.Fprintf(w, "key %s\n", display.Printable(v.key))
	for _, r := range v.running {
		_, _ = fmt.Fprintf(w, "\n%s was running it at the last heartbeat of %s, since %s\n", display.Printable(owner(r.Key)), display.Printable(r.Worker), display.Moment(r.Since, v.now))
	}
	switch {
	case len(v.records) == 0:
		_, _ = fmt.Fprintln(w, "\nNo consumer has handled it.")
	case len(v.records) == 1:
		v.blocks(w)
	default:
		_, _ = fmt.Fprintln(w)
		v.table(w)
		if v.full {
			v.blocks(w)
		} else {
			_, _ = fmt.Fprintln(w, "\nFor details, pass --full or --consumer NAME.")
		}
	}
	for i := range v.records {
		if r := &v.records[i]; len(r.Steps) > 0 {
			_, _ = fmt.Fprintf(w, "\nsteps of %s\n", display.Printable(owner(r.Key)))
			writeSteps(w, r.Steps, v.now, v.full)
		}
	}
	if slices.ContainsFunc(v.records, func(r operations.KeyRecord) bool { return r.Shortened }) {
		_, _ = fmt.Fprintln(w, "\nThis is the shortened form of a long key. To see its replays, pass the full key.")
	}
	if n := v.countExpired(); n > 0 {
		_, _ = fmt.Fprintf(w, "\nExpired rows: %d of %d. For these, a message with this key would run, unless its position or event time identifies it as the original, or the consumer has yet to catch up.\n", n, len(v.records))
	}
	if len(v.parked) > 0 {
		_, _ = fmt.Fprint(w, "\nparked messages with this key\n")
		writeParkedTable(w, v.parked, v.now)
	}
}

// pastActions returns the key's actions in their JSON form. With --full, a correction includes the body that it replaced.
func (v *keyView) pastActions() []pastAction {
	all := newPastActions(v.actions)
	if v.full {
		for i := range all {
			all[i].Original = file.NewBytes(v.actions[i].Original)
		}
	}
	return all
}

func (v *keyView) writeActions(w io.Writer) {
	if len(v.actions) == 0 {
		return
	}
	_, _ = fmt.Fprint(w, "\nactions of operators\n")
	isKey := func(c tableColumn[operations.PastAction]) bool { return c.name == "KEY" } // The key is the same in all rows.
	writeColumns(w, v.actions, slices.DeleteFunc(actionColumns(v.now), isKey))
	for i := range v.actions {
		if x := &v.actions[i]; x.Original != nil && v.full {
			_, _ = fmt.Fprintf(w, "body of message %d before the correction by %s:\n%s\n", x.ParkedID, display.Printable(x.User), indented(display.Block(x.Original), "    "))
		}
	}
}

// blocks writes each record as a list of fields.
func (v *keyView) blocks(w io.Writer) {
	for i := range v.records {
		_, _ = fmt.Fprintln(w)
		writeRecord(w, &v.records[i], v.now, v.full)
	}
}

// countExpired counts the expired records.
func (v *keyView) countExpired() (n int) {
	for i := range v.records {
		if expired(&v.records[i], v.now) {
			n++
		}
	}
	return n
}

// table writes one line per record, oldest first.
func (v *keyView) table(w io.Writer) {
	tenants := false
	for i := range v.records {
		tenants = tenants || v.records[i].Tenant != ""
	}
	t := newTable(w)
	row := func(consumer, tenant string, rest ...string) {
		cells := []string{consumer}
		if tenants {
			cells = append(cells, tenant)
		}
		t.row(append(cells, rest...)...)
	}
	row("CONSUMER", "TENANT", "HANDLED", "BY WORKER", "FROM", "ATTEMPTS", "REPLAYS", "RESULT", "PARKED", "WINDOW")
	for i := range v.records {
		r := &v.records[i]
		handled := display.Moment(r.ProcessedAt, v.now)
		switch outcome := outcomeOf(r); {
		case r.Status == inbox.StatusProcessing && r.LeasedUntil.After(v.now):
			handled = "in progress since " + handled
		case r.Status == inbox.StatusProcessing:
			handled = "stopped unfinished, began " + handled
		case outcome != "":
			handled += ", " + display.Shortened(outcome, errorLimit)
		}
		row(r.Consumer, r.Tenant, handled, r.Worker, display.Place(r.Source, r.Position.String()), strconv.Itoa(r.Attempts),
			replayCount(r.Replays), resultSize(r.Result), v.parkedOf(r.Key), window(r, v.now))
	}
	t.flush()
}

// parkedOf counts the parked messages of a key by their state.
func (v *keyView) parkedOf(k inbox.Key) string {
	counts := map[driver.ParkedState]int{}
	for i := range v.parked {
		if p := &v.parked[i]; p.Consumer == k.Consumer && p.Tenant == k.Tenant {
			counts[p.State]++
		}
	}
	var parts []string
	for _, state := range states {
		if n := counts[state]; n > 0 {
			parts = append(parts, strconv.Itoa(n)+" "+string(state))
		}
	}
	return strings.Join(parts, ", ")
}

// window describes when a key's window ends, which is the time for which it is kept and its duplicates are recognized.
func window(r *operations.KeyRecord, now time.Time) string {
	switch {
	case r.ExpiresAt.IsZero():
		return "forever"
	case !expired(r, now):
		return "until " + display.Moment(r.ExpiresAt, now)
	// The horizon, which records up to where the purge deletes keys, has already passed the row.
	case r.Covered:
		return display.Moment(r.ExpiresAt, now) + ": expired, behind the horizon"
	}
	return display.Moment(r.ExpiresAt, now) + ": expired"
}

// resultSize formats the size of a stored result.
func resultSize(b []byte) string {
	if b == nil {
		return "none stored"
	}
	return display.Plural(int64(len(b)), "byte")
}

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
	// Behind reports that the row has expired and that the purge will delete it, because the horizon has passed it. The
	// horizon records up to which position and event time a source's keys are purged.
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
	// Repaired means that the other fields describe the run of a repair. TakeBack names the function with which that
	// repair has reversed the earlier writes.
	Repaired bool   `json:"repaired,omitempty"`
	TakeBack string `json:"take_back,omitempty"`
}

// newRecord converts a row to its JSON form. With full, it includes the stored result, and the requests and results of
// steps.
func newRecord(r *operations.KeyRecord, now time.Time, full bool) record {
	j := record{
		Consumer: r.Consumer, Tenant: r.Tenant, MessageKey: r.MessageKey, Status: r.Status,
		ProcessedAt: cli.JSONTime(r.ProcessedAt), Worker: r.Worker, Source: r.Source, MessageID: r.MessageID,
		EventTime: cli.JSONTime(r.EventTime), Attempts: r.Attempts, ExpiresAt: cli.JSONTime(r.ExpiresAt), Expired: expired(r, now),
		TraceID: r.TraceID, Fingerprint: hex.EncodeToString(r.Fingerprint), Position: cli.JSONPosition(r.Position),
		Behind: r.Covered && expired(r, now), Replays: newReplays(r.Replays), Steps: newSteps(r.Steps, full),
		Skipped: r.Skipped, HTTPStatus: r.HTTPStatus(), Repaired: r.Repaired, TakeBack: r.TakeBack,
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
	line("repair", r.RepairText())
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

// outcomeOf describes an outcome other than plain success: the status of an HTTP response, or a skip with its reason. It
// is empty for other keys.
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
