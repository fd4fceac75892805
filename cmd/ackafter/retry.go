package main

import (
	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
)

// batchesHelp is part of the help of "dead retry" and "dead discard".
const batchesHelp = `The command works in batches, in id order, and ignores messages that are parked after it
starts. A signal (Ctrl-C) stops it between two batches, and the output shows how to continue.
--timeout applies to each database call.`

const deadRetryHelp = `Retry dead letters, with all their attempts. The consumers run them when they next poll
for due messages, in id order within each lane. A message that was handled in the meantime
does not run again.

Select messages by ids, by filters, or with --all. With --state retry, scheduled retries
become due now.

Messages with the reason "conflict" or "effects unknown" are skipped, unless they are
selected by id or with --reason. Inspect them first: a conflict must not run while the first
write stands, and a message with unknown effects may have done its work already.

` + batchesHelp + `

The exit code is 3 if there was nothing to retry.`

func (p *program) deadRetryCommand() *cobra.Command {
	var (
		selected    *selection
		all, dryRun bool
		pace        string
	)
	command := &cobra.Command{
		Use:   "retry [ID...]",
		Short: "Retry dead letters",
		Long:  deadRetryHelp,
		Example: `  ackafter dead retry 4711 4712
  ackafter dead retry --failure 5f0c9a2be1d34c77 --rate 50/s --dry-run
  ackafter dead retry --consumer billing --since 36h --error 'no route to host' --rate 50/s`,
		RunE: func(command *cobra.Command, args []string) error {
			ids, err := targets(command, args, selected, all)
			if err != nil {
				return err
			}
			rate, err := parseRate(pace)
			if err != nil {
				return err
			}
			return p.applyBulk(command.Context(), inboxadmin.BulkRequest{Action: inboxadmin.Retry, IDs: ids, DryRun: dryRun}, selected, rate)
		},
	}
	selected = selectFlags(command, 0, "maximum `number` of messages (default: no limit)", string(driver.ParkedDead), string(driver.ParkedRetry))
	flags := command.Flags()
	flags.BoolVar(&all, "all", false, "all dead letters of all consumers, when no filter is given")
	flags.BoolVar(&dryRun, "dry-run", false, "only show what would be done")
	flags.StringVar(&pace, "rate", "", "maximum `rate` of messages: 50/s, 100/m, 20/h (default: no limit)")
	return command
}
