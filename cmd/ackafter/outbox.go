package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/text/display"
)

const outboxListHelp = `List unpublished messages, oldest first. If there are more than --limit, the last line
shows how to continue. An empty list is not an error. The states are:
  pending  waits for a relay
  refused  the broker refused it; NEXT shows when it is sent again
  held     waits behind a refused message of its lane
CAUSE is the consumer and key of the message or request that added it. --json has the whole
error and the message_id that receivers see.

--scheduled lists instead the messages that wait for their time, which NEXT shows. They have
ids of their own, so "outbox discard" needs --scheduled for them too. For the timers of jobs,
use "ackafter timer".`

const outboxChangeHelp = `

Select messages by ids, by filters, or with --all. The change is one transaction, so use
--limit to split a very large one. The exit code is 3 if no message was changed.`

func (p *program) outboxCommand() *cobra.Command {
	outbox := &cobra.Command{
		Use:   "outbox",
		Short: "List, retry or discard unpublished outbox messages",
		Args:  cobra.ArbitraryArgs,
		RunE:  needsCommand,
	}
	outbox.AddCommand(p.outboxListCommand(), p.outboxShowCommand(), p.outboxChangeCommand(operations.Retry, &cobra.Command{
		Short: "Send refused messages again now",
		Long:  "Make refused messages due now. A relay sends them when it next polls." + outboxChangeHelp,
		Example: `  ackafter outbox retry 4711
  ackafter outbox retry --destination orders`,
	}), p.outboxChangeCommand(operations.Discard, &cobra.Command{
		Short: "Delete unpublished messages",
		Long: `Delete unpublished messages permanently. THEY ARE NEVER PUBLISHED, unless a relay has
already read them. The messages behind them in their lanes continue. Without ids, --yes is
required: preview the selection with --dry-run first. To keep a copy, run
"ackafter outbox show ID --save-body FILE" or "ackafter outbox list --bodies --json" first.` + outboxChangeHelp,
		Example: `  ackafter outbox discard 4711
  ackafter outbox discard --destination orders --refused --dry-run
  ackafter outbox discard --destination orders --refused --yes`,
	}))
	outbox.AddCommand(p.outboxPauseCommands()...)
	return outbox
}

// outboxFlags are the flags that select outbox messages.
type outboxFlags struct {
	selected operations.OutboxRequest
	key      string
}

// add adds the flags that "outbox list", "outbox retry" and "outbox discard" share.
func (f *outboxFlags) add(command *cobra.Command) {
	flags := command.Flags()
	flags.StringVar(&f.selected.Filter.Destination, "destination", "", "only this `destination` (default: all)")
	flags.StringVar(&f.selected.Filter.Tenant, "tenant", "", "only this `tenant` (default: all)")
	flags.StringVar(&f.key, "key", "", "only messages that are sent with this `key` (default: all)")
	flags.BoolVar(&f.selected.Filter.Refused, "refused", false, "only messages that the broker has refused")
	flags.BoolVar(&f.selected.All, "all", false, "all messages, when no filter is given")
}

// addScheduled adds --scheduled, which "outbox retry" lacks.
func (f *outboxFlags) addScheduled(command *cobra.Command) {
	command.Flags().BoolVar(&f.selected.Filter.Scheduled, "scheduled", false, "the messages that wait for their time, instead of the others")
}

// request builds the request from the flags and from the ids in args.
func (f *outboxFlags) request(command *cobra.Command, args []string) (r operations.OutboxRequest, err error) {
	r = f.selected
	if given := changed(command, "destination", "tenant", "key", "refused", "all"); given != "" && len(args) > 0 {
		return r, cli.Usagef("--%s cannot be used with IDs", given)
	}
	r.Filter.BrokerKey = []byte(f.key)
	r.Filter.IDs, err = parseIDs(args)
	return r, err
}

func (p *program) outboxListCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "list [ID...]",
		Short: "List unpublished messages, oldest first",
		Long:  outboxListHelp,
		Example: `  ackafter outbox list --refused
  ackafter outbox list --destination orders --key A1 --json`,
	}
	var f outboxFlags
	f.add(command)
	f.addScheduled(command)
	limit := command.Flags().Int("limit", 100, fmt.Sprintf("maximum `number` of rows, from 1 to %d", maxLimit))
	after := command.Flags().Int64("after", 0, "continue after this `id`")
	bodies := command.Flags().Bool("bodies", false, "include bodies and headers; requires --json")
	command.RunE = func(command *cobra.Command, args []string) error {
		r, err := f.request(command, args)
		r.Filter.AfterID = *after
		switch {
		case err != nil:
			return err
		case *limit < 1 || *limit > maxLimit:
			return cli.Usagef("--limit %d: must be from 1 to %d", *limit, maxLimit)
		case *bodies && !p.json:
			return cli.Usagef("--bodies requires --json")
		case *after < 0:
			return cli.Usagef("--after %d: must not be negative", *after)
		}
		return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
			list := db.admin.ListOutbox
			if *bodies {
				list = db.admin.ReadOutbox
			}
			rows, err := list(ctx, r.Filter, *limit+1) // The extra row shows whether there is another page.
			if err != nil {
				return err
			}
			v := &outboxListView{rows: rows, now: now, bodies: *bodies}
			if len(rows) > *limit {
				v.rows = rows[:*limit]
				v.next = &rows[*limit-1].ID
			}
			return p.show(v)
		})
	}
	return command
}

// outboxChangeCommand completes command as "outbox retry" or "outbox discard".
func (p *program) outboxChangeCommand(action operations.Action, command *cobra.Command) *cobra.Command {
	command.Use = string(action) + " [ID...]"
	var f outboxFlags
	f.add(command)
	flags := command.Flags()
	limit := flags.Int("limit", 0, "maximum `number` of messages, oldest first (default: no limit)")
	dryRun := flags.Bool("dry-run", false, "only count the messages")
	change := (*operations.Admin).RetryOutbox
	// A retry needs no confirmation. For a discard, defining --yes resets confirmed to false.
	confirmed := true
	if action == operations.Discard {
		change = (*operations.Admin).DiscardOutbox
		f.addScheduled(command)
		flags.BoolVar(&confirmed, "yes", false, "confirm discarding by filter")
	}
	command.RunE = func(command *cobra.Command, args []string) error {
		r, err := f.request(command, args)
		r.Limit = *limit
		r.DryRun = *dryRun
		err = errors.Join(err, checkLimit(command, r.Limit))
		switch {
		case err != nil:
			return err
		case r.Validate() != nil:
			return cli.Usagef("select the messages: pass IDs, a filter such as --destination or --refused, or --all")
		case len(args) == 0 && !confirmed && !r.DryRun:
			return cli.Usagef("discarding by filter requires --yes; preview it with --dry-run first")
		}
		return p.withInbox(command.Context(), func(ctx context.Context, db *database, _ time.Time) error {
			n, err := change(p.actingUnless(r.DryRun, db, ""), ctx, r)
			if err == nil {
				err = p.show(&changedView{Action: pastTense[action], DryRun: r.DryRun, Count: n})
			}
			if isLate := r.Filter.Scheduled && n < len(r.Filter.IDs) && r.Limit == 0; err == nil && isLate {
				_, _ = fmt.Fprintln(p.Stderr, "The other messages were already due, and are sent or run, unless they were canceled or never existed.")
			}
			if err == nil && n == 0 {
				return cli.NotFound("nothing to " + string(action))
			}
			return err
		})
	}
	return command
}

// changedView is what "outbox retry", "outbox discard" and "dead correct" show. The views in this file implement view
// (see program.go): text writes the output for people, and data returns the value for --json.
type changedView struct {
	Action string `json:"action"`
	DryRun bool   `json:"dry_run"`
	Count  int    `json:"count"`
}

func (v *changedView) data() any { return v }

func (v *changedView) text(w io.Writer) {
	what := v.Action
	if v.DryRun {
		what = "would be " + what + ":"
	}
	_, _ = fmt.Fprintln(w, what, display.Plural(int64(v.Count), "message"))
}

// outboxListView is what "outbox list" shows.
type outboxListView struct {
	rows   []driver.OutboxRecord
	now    time.Time
	next   *int64 // the id for --after; nil on the last page
	bodies bool
}

// outboxEntry is a row of the outbox as JSON.
type outboxEntry struct {
	ID          int64       `json:"id"`
	Destination string      `json:"destination"`
	Tenant      string      `json:"tenant,omitempty"`
	Key         *file.Bytes `json:"key"`
	MessageID   string      `json:"message_id"`
	State       string      `json:"state"`
	Attempts    int         `json:"attempts"`
	NextAttempt *time.Time  `json:"next_attempt"`
	AddedAt     *time.Time  `json:"added_at"`
	// Consumer and Cause are the consumer and the key of the inbox message or request that added the row.
	Consumer string     `json:"cause_consumer"`
	Cause    string     `json:"cause_key"`
	Error    string     `json:"error"`
	DueAt    *time.Time `json:"due_at,omitempty"`
	// Content is set only with --body or --bodies.
	Content *file.Content `json:"content,omitempty"`
}

func newOutboxEntry(r *driver.OutboxRecord, withBody bool) outboxEntry {
	e := outboxEntry{
		r.ID, r.Destination, r.Tenant, file.NewBytes(r.Message.Key), r.Message.ID, outboxState(r), r.Attempts,
		cli.JSONTime(r.RetryAt), cli.JSONTime(r.Message.Time), r.Consumer, r.MessageKey, r.Error, cli.JSONTime(r.DueAt), nil,
	}
	if withBody {
		e.Content = file.NewContent(&r.Message)
	}
	return e
}

// outboxState returns the state that the output shows for a message. outboxListHelp explains the states.
func outboxState(r *driver.OutboxRecord) string {
	switch {
	case !r.DueAt.IsZero():
		return "scheduled"
	case r.Attempts > 0:
		return "refused"
	case r.Held:
		return "held"
	}
	return "pending"
}

func (v *outboxListView) data() any {
	data := struct {
		Messages []outboxEntry `json:"messages"`
		Next     *int64        `json:"next_after"`
	}{[]outboxEntry{}, v.next}
	for i := range v.rows {
		data.Messages = append(data.Messages, newOutboxEntry(&v.rows[i], v.bodies))
	}
	return data
}

func (v *outboxListView) text(w io.Writer) {
	if len(v.rows) == 0 {
		_, _ = fmt.Fprintln(w, "no outbox messages")
		return
	}
	type row = driver.OutboxRecord
	// A column that is marked true is left out if all its cells are empty.
	writeColumns(w, v.rows, []tableColumn[row]{
		{"ID", always, func(r *row) string { return strconv.FormatInt(r.ID, 10) }},
		{"DESTINATION", always, func(r *row) string { return r.Destination }},
		{"TENANT", ifFilled, func(r *row) string { return r.Tenant }},
		{"KEY", always, func(r *row) string { return display.Shortened(display.Printable(string(r.Message.Key)), keyLimit) }},
		{"STATE", always, outboxState},
		{"ATTEMPTS", always, func(r *row) string { return strconv.Itoa(r.Attempts) }},
		{"NEXT", ifFilled, func(r *row) string { return countdown(cmp.Or(r.DueAt, r.RetryAt), v.now, "due") }},
		{"ADDED", always, func(r *row) string { return display.Distance(r.Message.Time, v.now) }},
		{"CAUSE", ifFilled, func(r *row) string {
			return strings.TrimSpace(r.Consumer + " " + display.Shortened(r.MessageKey, keyLimit))
		}},
		{"ERROR", ifFilled, func(r *row) string { return display.Shortened(r.Error, 2*errorLimit) }},
	})
	if v.next != nil {
		_, _ = fmt.Fprintf(w, "There are more: --after %d\n", *v.next)
	}
}

func (p *program) outboxShowCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "show ID",
		Short: "Show an unpublished message, or save its body",
		Long: `Show an unpublished message by its id from "ackafter outbox list". The body and headers may
contain customer data, so they are shown only with --body.

The exit code is 3 if there is no such message.`,
		Example: `  ackafter outbox show 4711 --body
  ackafter outbox show 4711 --save-body body.json`,
		Args: arguments("ID"),
	}
	body := command.Flags().Bool("body", false, "show body, headers and broker key too")
	file := command.Flags().String("save-body", "", "write the bytes of the body to a new `file`")
	scheduled := command.Flags().Bool("scheduled", false, "ID is that of a message that waits for its time")
	command.RunE = func(command *cobra.Command, args []string) error {
		ids, err := parseIDs(args)
		if err != nil {
			return err
		}
		return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
			rows, err := db.admin.ReadOutbox(ctx, driver.OutboxFilter{IDs: ids, Scheduled: *scheduled}, 1)
			switch {
			case err != nil:
				return err
			case len(rows) == 0:
				return cli.NotFound(fmt.Sprintf("there is no outbox message %d: it may have been published or discarded", ids[0]))
			case *file != "":
				if err := writeBody(*file, rows[0].Message.Body); err != nil {
					return err
				}
			}
			return p.show(&outboxMessageView{row: rows[0], now: now, body: *body})
		})
	}
	return command
}

// outboxMessageView is what "outbox show" shows.
type outboxMessageView struct {
	row  driver.OutboxRecord
	now  time.Time
	body bool
}

func (v *outboxMessageView) data() any { return newOutboxEntry(&v.row, v.body) }

func (v *outboxMessageView) text(w io.Writer) {
	r := &v.row
	t := newTable(w)
	t.field("id", strconv.FormatInt(r.ID, 10))
	t.field("destination", r.Destination)
	t.field("message id", r.Message.ID)
	t.field("tenant", r.Tenant)
	t.field("causing consumer", r.Consumer)
	t.field("causing key", r.MessageKey)
	t.field("state", outboxState(r))
	t.field("attempts", strconv.Itoa(r.Attempts))
	t.field("error", r.Error)
	t.field("added", display.Moment(r.Message.Time, v.now))
	t.field("next attempt", display.Moment(cmp.Or(r.DueAt, r.RetryAt), v.now))
	t.field("message", "body of "+display.Plural(int64(len(r.Message.Body)), "byte")+", "+display.Plural(int64(len(r.Message.Headers)), "header"))
	t.flush()
	if v.body {
		writeMessage(w, &r.Message)
	}
}
