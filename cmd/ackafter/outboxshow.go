package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/display"
)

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
