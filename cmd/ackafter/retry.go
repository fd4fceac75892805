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

Messages with the reason "conflict", "effects unknown", "key expired" or "outside window" are
skipped, unless they are selected by id or with --reason. Inspect them first: a conflict must
not run while the first write stands, and the others may have done their work already.

A dead letter is overtaken once a later message of its lane has run, such as one with the same
Kafka key. It is skipped even if it is selected by id, because it could undo that message's
work. --overtaken runs it.

Two kinds of dead letters can run an event twice. The command warns of them first, on standard
error. If that and standard input are a terminal, it asks, unless you pass --yes or --json:

  - One with the reason "outside window" may have been handled before its key was purged.
    There is no warning if you select it by id, or pass --yes.
  - One that is older than the consumer's window may have been sent again with a repaired
    body. The purge keeps that key for the dead letter, but not for a "conflict" or an
    "invalid key".

--json counts them as "outside_window" and "older_than_window".

An "invalid key" that is behind the horizon does not run. Its reason changes to
"outside window", and a second retry runs it.

` + batchesHelp + `

The exit code is 3 if there was nothing to retry.`

func (p *program) deadRetryCommand() *cobra.Command {
	var (
		selected                 *selection
		all, dryRun, skipOutside bool
		overtaken, yes           bool
		pace                     string
	)
	command := &cobra.Command{
		Use:   "retry [ID...]",
		Short: "Retry dead letters",
		Long:  deadRetryHelp,
		Example: `  ackafter dead retry 4711 4712
  ackafter dead retry --all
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
			if !skipOutside {
				return cli.Usagef("--skip-outside-window=false: select those dead letters with --reason %q", inbox.ReasonOutsideWindow)
			}
			req := operations.BulkRequest{Action: operations.Retry, IDs: ids, DryRun: dryRun, Overtaken: overtaken}
			return p.applyBulk(command.Context(), req, selected, rate, yes)
		},
	}
	selected = selectFlags(command, 0, "maximum `number` of messages (default: no limit)", string(driver.ParkedDead), string(driver.ParkedRetry))
	flags := command.Flags()
	flags.BoolVar(&all, "all", false, "all dead letters of all consumers, when no filter is given")
	flags.BoolVar(&dryRun, "dry-run", false, "only show what would be done")
	flags.BoolVar(&overtaken, "overtaken", false, "also run the dead letters that a later message of their lane has overtaken")
	flags.BoolVar(&skipOutside, "skip-outside-window", true, "leave out the dead letters with the reason \"outside window\", unless IDs or --reason select them")
	flags.BoolVar(&yes, "yes", false, "do not ask at a terminal")
	flags.StringVar(&pace, "rate", "", "maximum `rate` of messages: 50/s, 100/m, 20/h (default: no limit)")
	return command
}
