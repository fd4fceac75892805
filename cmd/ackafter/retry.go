package main

import (
	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// batchesHelp is part of the help of "dead retry" and "dead discard".
const batchesHelp = `The command works in batches, in id order, and ignores messages that are parked after it
starts. A signal (Ctrl-C) stops it between two batches, and the output shows how to continue.
--timeout applies to each database call.`

const deadRetryHelp = `Retry dead letters, with all their attempts. The consumers run them when they next poll
for due messages, in id order within each lane. A message that was handled in the meantime
does not run again while its key is stored.

Select messages by ids, by filters, or with --all. With --state retry, scheduled retries
become due now.

Messages with the reason "conflict" or "effects unknown" are skipped, unless they are
selected by id or with --reason. Inspect them first: a conflict must not run while the first
write stands, and a message with unknown effects may have done its work already.

Two kinds of dead letters can run an event twice. The command warns of them first, on standard
error. If that and standard input are a terminal, it asks, unless you pass --yes or --json:

  - One with the reason "outside window" may have been handled before its key was purged.
    --skip-outside-window leaves these out. There is no warning if you select them by id,
    or with --reason and --yes.
  - One that is older than the consumer's window may have been sent again with a repaired
    body, whose key has expired since.

--json counts them as "outside_window" and "older_than_window".

An "invalid key" that is behind the horizon does not run. Its reason changes to
"outside window", and a second retry runs it.

` + batchesHelp + `

The exit code is 3 if there was nothing to retry.`

func (p *program) deadRetryCommand() *cobra.Command {
	var (
		selected         *selection
		all, dryRun      bool
		skipOutside, yes bool
		pace             string
	)
	command := &cobra.Command{
		Use:   "retry [ID...]",
		Short: "Retry dead letters",
		Long:  deadRetryHelp,
		Example: `  ackafter dead retry 4711 4712
  ackafter dead retry --all --skip-outside-window
  ackafter dead retry --failure 5f0c9a2be1d34c77 --rate 50/s --dry-run
  ackafter dead retry --consumer billing --since 36h --error 'no route to host' --rate 50/s`,
		RunE: func(command *cobra.Command, args []string) error {
			ids, err := targets(command, args, selected, all)
			if err != nil {
				return err
			}
			rate, err := cli.ParseRate(pace)
			if err != nil {
				return err
			}
			namesThem := len(ids) > 0 || selected.reason == string(inbox.ReasonOutsideWindow)
			if skipOutside && namesThem {
				return cli.Usagef("--skip-outside-window cannot be used with IDs or with --reason %q", inbox.ReasonOutsideWindow)
			}
			req := operations.BulkRequest{Action: operations.Retry, IDs: ids, DryRun: dryRun, KeepOutsideWindow: skipOutside}
			return p.applyBulk(command.Context(), req, selected, rate, yes)
		},
	}
	selected = selectFlags(command, 0, "maximum `number` of messages (default: no limit)", string(driver.ParkedDead), string(driver.ParkedRetry))
	flags := command.Flags()
	flags.BoolVar(&all, "all", false, "all dead letters of all consumers, when no filter is given")
	flags.BoolVar(&dryRun, "dry-run", false, "only show what would be done")
	flags.BoolVar(&skipOutside, "skip-outside-window", false, "leave out the dead letters with the reason \"outside window\"")
	flags.BoolVar(&yes, "yes", false, "do not ask at a terminal")
	flags.StringVar(&pace, "rate", "", "maximum `rate` of messages: 50/s, 100/m, 20/h (default: no limit)")
	return command
}
