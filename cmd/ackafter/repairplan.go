package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/text/display"
)

const repairPlanHelp = `With --handled-from, the command plans a repair instead. It selects the keys that the consumer
has handled in a period, by the database's clock, and looks for their messages: at their stored
positions in the topic or stream that the consumer has read, and elsewhere by deriving keys.
It counts the keys by the process that has handled them, which each line names as "worker".
It leaves out and names the keys that are erased, corrected or already repaired, or whose messages
it does not find. It fails, and writes no file, if "replay run --keys" would refuse a
message; pass both commands the same --lanes, --kafka-partitioner and --tenant. It keeps the
period's keys in memory. The exit code is 3 if there is nothing to repair.`

// repairFlags are the flags that make "replay plan" plan a repair.
type repairFlags struct {
	from, to    string
	onlySkipped bool
}

func newRepairFlags(command *cobra.Command) *repairFlags {
	f := new(repairFlags)
	flags := command.Flags()
	flags.StringVar(&f.from, "handled-from", "", "plan a repair of the keys that were handled since this `time`, in the format of --from-time")
	flags.StringVar(&f.to, "handled-to", "", "with --handled-from: and before this `time` (default: now)")
	flags.BoolVar(&f.onlySkipped, "skipped", false, "with --handled-from: only the keys whose handler returned Skip")
	return f
}

func (*repairFlags) apply(command *cobra.Command) bool {
	return changed(command, "handled-from", "handled-to", "skipped") != ""
}

// planRepair is "replay plan --handled-from".
func (p *program) planRepair(command *cobra.Command, engine *replay.Engine, f *repairFlags, plan *replay.PlanRequest) (err error) {
	switch given := changed(command, "like", "limit"); {
	case f.from == "":
		return cli.Usagef("--handled-to and --skipped need --handled-from")
	case given != "":
		return cli.Usagef("--%s cannot be used with --handled-from", given)
	case plan.Selection.Source.Kind == replay.OnSQS:
		return cli.Usagef("--handled-from: a replay cannot read an SQS queue; dump its messages to a file")
	}
	request := &replay.RepairRequest{PlanRequest: *plan, OnlySkipped: f.onlySkipped}
	if request.From, err = parseTimeFlag("handled-from", f.from); err != nil {
		return err
	}
	if request.To, err = parseTimeFlag("handled-to", f.to); err != nil {
		return err
	}
	return p.withOpenInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
		request.Inbox = db.replayInbox()
		request.Now = now
		result, err := engine.PlanRepair(ctx, request)
		if result == nil {
			return err
		}
		return errors.Join(p.show(&repairPlanView{result, plan.KeysPath, plan.Consumer.Samples}), err)
	})
}

// repairPlanView is what "replay plan --handled-from" shows.
type repairPlanView struct {
	*replay.RepairPlan
	path    string
	samples int
}

func (v *repairPlanView) data() any { return v.RepairPlan }

func (v *repairPlanView) text(w io.Writer) {
	_, _ = fmt.Fprintf(w, "consumer %s has handled %s from %s to %s\n", display.Printable(v.Consumer), display.Plural(int64(v.Handled), "stored key"),
		v.From.Format(display.MomentLayout), v.To.Format(display.MomentLayout))
	_, _ = fmt.Fprintf(w, "to repair: %s from %s\n", display.Plural(int64(v.Keys), "key"), display.Printable(v.Source))
	writeWorkers(w, v.Workers)
	writeKeyGroups(w, "LEFT OUT", v.LeftOut, v.samples)
	for _, note := range v.Notes {
		_, _ = fmt.Fprintln(w, note)
	}
	switch {
	case v.Keys == 0:
	case v.path == "":
		_, _ = fmt.Fprintln(w, "Pass --keys FILE to write them.")
	default:
		_, _ = fmt.Fprintf(w, "%s\nWrote the keys of %s. Before the undo, load exactly those into the table to_revert of docs/replay.md.\n", laterMessagesNote, display.Plural(int64(v.Keys), "handled message"))
	}
}
