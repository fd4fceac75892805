package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

const renameHelp = `Move a consumer's keys, parked messages, pipeline steps, horizon, pause and registration to a
new name. Without that, a consumer does not start under a new name, because duplicates would run
again. The Kafka group or the queue keeps its name, and then belongs to the new one.
A job moves with its waiting jobs and its timers. A schedule cannot be renamed.

Stop every process of both names first. The command fails while one has a heartbeat or a
lease. It needs --stopped if the old name has no recorded stop, as after a crash, for a retired
name, or for a webhook or an HTTP middleware. Afterwards a process with the old name does not
start.

If the new name has already run, pass --merge. Its key function must be the same.

With --tenant, only that tenant's rows move, and the old name stays in use. It must not
receive that tenant's messages again: THEY WOULD BE NEW TO IT.

It is one transaction, so an interruption changes nothing. Raise --timeout for a large table.
Without --yes, or with --dry-run, the command only checks and counts. With --yes, it writes a
JSON audit line to standard error. The exit code is 3 if there is nothing to move.`

func (p *program) consumerCommand() *cobra.Command {
	var (
		r operations.RenameRequest
		c confirmation
	)
	rename := &cobra.Command{
		Use:   "rename OLD NEW",
		Short: "Move a consumer's keys and parked messages to a new name",
		Long:  renameHelp,
		Example: `  ackafter consumer rename billing charges --dry-run
  ackafter consumer rename billing charges --note 'jo: new service name' --yes`,
		Args: arguments("OLD", "NEW"),
		RunE: func(command *cobra.Command, args []string) error {
			if err := c.check(); err != nil {
				return err
			}
			r.From = args[0]
			r.To = args[1]
			r.DryRun = !c.yes
			if r.From == r.To {
				return cli.Usagef("OLD and NEW must differ")
			}
			line := repairLine{Event: "ackafter consumer rename", Tenant: r.Tenant, Consumer: r.From, NewName: r.To}
			return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
				done, err := p.actingUnless(r.DryRun, db, c.note).RenameConsumer(ctx, r)
				// reportRepair shows the result, and with --yes writes the audit line.
				return p.reportRepair(&c, &line, now, renamedView{newRepairedView(done, c.yes), r}, err)
			})
		},
	}
	flags := rename.Flags()
	flags.StringVar(&r.Tenant, "tenant", "", "move only this `tenant` (default: all)")
	flags.BoolVar(&r.Merge, "merge", false, "confirm that an existing consumer NEW is the same consumer")
	flags.BoolVar(&r.Stopped, "stopped", false, "confirm that no process is running, where the database cannot tell")
	c.addFlags(rename)
	consumer := &cobra.Command{
		Use:   "consumer",
		Short: "Rename or retire a consumer, or dismiss its reports of lost commits",
		Long:  "A consumer's name is part of each of its keys. \"ackafter stats\" lists the consumers.",
		Args:  cobra.ArbitraryArgs,
		RunE:  needsCommand,
	}
	consumer.AddCommand(rename, p.retireCommand(), p.dismissLossesCommand())
	return consumer
}

// renamedView is what "consumer rename" shows. The views in this file implement view (see program.go): text writes the
// output for people, and data returns the value for --json.
type renamedView struct {
	repairedView
	request operations.RenameRequest
}

func (v renamedView) text(w io.Writer) {
	v.summarize(w, fmt.Sprintf("moved from %s to %s", display.Printable(v.request.From), display.Printable(v.request.To)), "parked message")
	if v.Shared > 0 {
		_, _ = fmt.Fprintf(w, "Both names had %s, whose work may have been done twice.\n", display.Plural(int64(v.Shared), "key"))
	}
	if v.request.Tenant != "" {
		_, _ = fmt.Fprintln(w, "The old name must not receive this tenant's messages again: they would be new to it.")
	}
	v.notes(w)
}

const retireHelp = `Take a name that is no longer used off the dashboard's overview and out of "ackafter check".
Another name may then take its Kafka group or queue, and handle its topics and routes anew.
Its keys, dead letters and horizons stay, and "ackafter stats" lists it as retired. The name
returns when a process starts under it, or when you retry one of its dead letters.

The command fails while the consumer has a live instance, parked messages that are not dead, or
waiting jobs or timers. A schedule ends, and THE SLOTS THAT IT HAS MISSED NEVER RUN. The command
writes a JSON audit line to standard error. The exit code is 3 if the consumer has never run.`

// retireCommand returns "consumer retire". It writes its audit line and its result with the types and the function of
// "pause", because it too acts on a whole consumer.
func (p *program) retireCommand() *cobra.Command {
	command := &cobra.Command{
		Use: "retire CONSUMER", Short: "Hide a name that is no longer used, and keep its keys", Long: retireHelp,
		Example: "  ackafter consumer retire search --note 'rebuilt as search-2'",
		Args:    arguments("CONSUMER"),
	}
	note := command.Flags().String("note", "", "`text` that says why, without personal data")
	command.RunE = func(command *cobra.Command, args []string) error {
		if isLongNote(*note) {
			return errLongNote
		}
		line := pauseLine{Event: command.CommandPath(), pauseTarget: consumerTarget(args[0]), Note: strings.TrimSpace(*note)}
		return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
			changed, err := p.acting(db, line.Note).RetireConsumer(ctx, line.Consumer)
			return p.reportPause(line, now, retiredView{line.Consumer, changed}, err)
		})
	}
	return command
}

// retiredView is what "consumer retire" shows.
type retiredView struct {
	Consumer string `json:"consumer"`
	Changed  bool   `json:"changed"`
}

func (v retiredView) data() any { return v }

func (v retiredView) text(w io.Writer) {
	if v.Changed {
		_, _ = fmt.Fprintf(w, "retired %s; its keys stay\n", consumerTarget(v.Consumer))
	} else {
		_, _ = fmt.Fprintln(w, consumerTarget(v.Consumer), "was already retired")
	}
}

const dismissLossesHelp = `Delete a consumer's reports that the database has lost commits, and print them a last time.
"ackafter check" lists them, and they expire after 7 days. The command delivers no message
again, so follow docs/recovery.md#if-a-report-needs-you first.

Running consumers drop the reports within about 5 seconds. The command writes a JSON audit
line to standard error. The exit code is 3 if the consumer has never run.`

// dismissLossesCommand returns "consumer dismiss-losses". A loss is a consumer's report that the database has lost
// commits, as after a failover.
func (p *program) dismissLossesCommand() *cobra.Command {
	command := &cobra.Command{
		Use: "dismiss-losses CONSUMER", Short: "Delete a consumer's reports of lost commits", Long: dismissLossesHelp,
		Example: "  ackafter consumer dismiss-losses billing --note 'the sender has repeated them'",
		Args:    arguments("CONSUMER"),
	}
	note := command.Flags().String("note", "", "`text` that says why, without personal data")
	command.RunE = func(command *cobra.Command, args []string) error {
		if isLongNote(*note) {
			return errLongNote
		}
		line := pauseLine{Event: command.CommandPath(), pauseTarget: consumerTarget(args[0]), Note: strings.TrimSpace(*note)}
		return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
			dismissed, err := p.acting(db, line.Note).DismissLosses(ctx, line.Consumer)
			return p.reportPause(line, now, dismissedView{line.Consumer, dismissed}, err)
		})
	}
	return command
}

// dismissedView is what "consumer dismiss-losses" shows.
type dismissedView struct {
	consumer string
	reports  []driver.Loss
}

func (v dismissedView) data() any {
	return struct {
		Consumer  string            `json:"consumer"`
		Dismissed []health.LossJSON `json:"dismissed"`
	}{v.consumer, health.LossesAsJSON(v.reports)}
}

func (v dismissedView) text(w io.Writer) {
	_, _ = fmt.Fprintf(w, "dismissed %s of %s\n", display.Plural(int64(len(v.reports)), "report"), consumerTarget(v.consumer))
	for _, l := range v.reports {
		summary := health.LossSummary(&l)
		// Rewound means that the consumer has gone back in its source to read the lost messages again.
		if l.Rewound {
			summary += " (rewound)"
		}
		_, _ = fmt.Fprintln(w, "  "+display.Printable(summary))
		for _, command := range l.Commands {
			_, _ = fmt.Fprintln(w, "    "+display.Printable(command))
		}
	}
}
