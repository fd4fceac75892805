package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

const timerChangeHelp = `

JOB and ID are the job's name and the id that the program has given to the timer. A timer that
has a tenant needs --tenant. The change is stored as an action of the timer's cause.

The exit code is 3 if there is no such timer, or if it was already due.`

func (p *program) timerCommand() *cobra.Command {
	timer := &cobra.Command{
		Use:   "timer",
		Short: "List the timers of jobs, cancel one, or run one now",
		Args:  cobra.ArbitraryArgs,
		RunE:  needsCommand,
	}
	timer.AddCommand(p.timerListCommand(), p.timerChangeCommand("canceled", (*operations.Admin).CancelTimer, &cobra.Command{
		Use:     "cancel JOB ID",
		Short:   "Cancel a timer, so that its job never runs",
		Long:    "Delete a timer. Its job never runs, unless the service sets the timer again." + timerChangeHelp,
		Example: "  ackafter timer cancel expiry 5001 --note 'the customer has paid by phone'",
	}), p.timerChangeCommand("made due", (*operations.Admin).RunTimer, &cobra.Command{
		Use:     "run JOB ID",
		Short:   "Run a timer's job now",
		Long:    "Make a timer due now. Its job runs at the service's next poll, and not at its former time." + timerChangeHelp,
		Example: "  ackafter timer run reminder 5001 --tenant acme",
	}))
	return timer
}

func (p *program) timerListCommand() *cobra.Command {
	var f driver.TimerFilter
	var limit int
	command := &cobra.Command{
		Use:   "list",
		Short: "List timers, the earliest first",
		Long: `List the timers that are set, the earliest first. WHEN is the due time, and CAUSE the consumer
and the key whose handler has set the timer. An empty list is not an error. "ackafter show ID"
also finds a timer's job after it became due.`,
		Example: `  ackafter timer list --job expiry
  ackafter timer list --id 5001 --json`,
		Args: arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			if limit < 1 || limit > maxLimit {
				return cli.Usagef("--limit %d: must be from 1 to %d", limit, maxLimit)
			}
			return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
				rows, err := db.admin.ListTimers(ctx, f, limit+1) // The extra row shows whether there are more.
				if err != nil {
					return err
				}
				return p.show(&timersView{rows: rows[:min(len(rows), limit)], more: len(rows) > limit, now: now})
			})
		},
	}
	flags := command.Flags()
	flags.StringVar(&f.Job, "job", "", "only the job with this `name` (default: all)")
	flags.StringVar(&f.Tenant, "tenant", "", "only this `tenant` (default: all)")
	flags.StringVar(&f.ID, "id", "", "only timers with this `id` (default: all)")
	flags.IntVar(&limit, "limit", 100, fmt.Sprintf("maximum `number` of rows, from 1 to %d", maxLimit))
	return command
}

// timerChange is a method of operations.Admin that changes a timer.
type timerChange func(*operations.Admin, context.Context, operations.Timer) (driver.JobRecord, error)

// timerChangeCommand completes command as "timer cancel" or "timer run". done says in the output what change has done.
func (p *program) timerChangeCommand(done string, change timerChange, command *cobra.Command) *cobra.Command {
	tenant := command.Flags().String("tenant", "", "the timer's `tenant` (default: none)")
	command.Flags().StringVar(&p.note, "note", "", "`text` that says why, without personal data")
	command.Args = arguments("JOB", "ID")
	command.RunE = func(command *cobra.Command, args []string) error {
		return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
			timer, err := change(p.acting(db, ""), ctx, operations.Timer{Job: args[0], Tenant: *tenant, ID: args[1]})
			switch {
			case errors.Is(err, operations.ErrTimerDue), errors.Is(err, inbox.ErrNotFound):
				return cli.NotFound(operations.Refusal(err).Error() + "\nNothing was changed.")
			case err != nil:
				return err
			}
			return p.show(&changedTimerView{done, newJobEntry(&timer), now})
		})
	}
	return command
}

// timersView is what "timer list" shows. The views in this file implement view (see program.go).
type timersView struct {
	rows []driver.JobRecord
	more bool
	now  time.Time
}

func (v *timersView) data() any {
	return struct {
		Timers []jobEntry `json:"timers"`
		More   bool       `json:"more"`
	}{newJobEntries(v.rows), v.more}
}

func (v *timersView) text(w io.Writer) {
	if len(v.rows) == 0 {
		_, _ = fmt.Fprintln(w, "no timers")
		return
	}
	writeJobs(w, v.rows, v.now)
	if v.more {
		_, _ = fmt.Fprintln(w, "There are more: pass --job, --tenant, --id or a higher --limit.")
	}
}

// changedTimerView is what "timer cancel" and "timer run" show. Timer is as it was before.
type changedTimerView struct {
	Action string   `json:"action"`
	Timer  jobEntry `json:"timer"`
	now    time.Time
}

func (v *changedTimerView) data() any { return v }

func (v *changedTimerView) text(w io.Writer) {
	t := &v.Timer
	_, _ = fmt.Fprintf(w, "%s: timer %s of job %s, which was set for %s\n", v.Action, quoted(t.TimerID), quoted(t.Job), display.Moment(*t.At, v.now))
}
