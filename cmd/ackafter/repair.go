package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/text/display"
)

const repairHelp = `Run handled messages again with a fixed handler, which first takes its wrong writes back.
Deploy that handler with inbox.TakeBack, as in docs/replay.md. Then plan the repair, and run it.

A consumer has one repair at a time. Its plan is stored in the database, with the keys and their
messages. No key is deleted, so duplicates stay duplicates, and a failure changes nothing.`

const repairRunHelp = `Hand the messages of a plan to the running consumer, a few at a time, and wait for the results.
Each runs in a transaction of its own, and never beside a live message of its lane. That
transaction runs the take-back and the handler, and crosses the key off the plan. The command
needs no broker. If the keys have lanes, they may run after later messages, so the first run
needs --overtaken.

The first run of the handler may have sent messages and added jobs. Say what it may send now:
  --resend NAME,...   it sends again to these destinations and jobs, and to no other. An inbox or
                      a job takes such a message for a duplicate or a conflict. With an unknown
                      id it becomes a dead letter with the reason "resent"
  --resend none       it sends nothing
  --sent-nothing      the first run has sent nothing, so the handler acts as for a live message
The answer is stored, and applies to the keys that are left. Without one, a key whose handler
sends or cancels anything stays in the plan, and a pipeline does not start. With --resend, the
handler creates, moves and cancels no timer or scheduled message. What the take-back sends is
always new.

A message gets three attempts. After that its key stays in the plan, and so do the later keys of
its lane. Run the command again after an interruption or a fix. It may also run twice at once.

The exit code is 0 if no key is left, 1 otherwise, and 3 for an unknown ID.`

// repairCommand returns "ackafter repair". A repair runs handled messages again with a fixed handler. Its take-back is
// the function that first reverses the wrong writes.
func (p *program) repairCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "repair",
		Short: "Run handled messages again, and take their wrong writes back",
		Long:  repairHelp,
		Args:  cobra.ArbitraryArgs,
		RunE:  needsCommand,
	}
	command.AddCommand(p.repairPlanCommand(), p.repairRunCommand(), p.repairStatusCommand(), p.repairCancelCommand())
	return command
}

func (p *program) repairRunCommand() *cobra.Command {
	var request operations.RepairRunRequest
	var pace string
	var resend driver.Resend
	command := &cobra.Command{
		Use:     "run ID",
		Short:   "Run a planned repair, or continue it",
		Long:    repairRunHelp,
		Example: `  ackafter repair run 5f0c9a2be1d3 --resend invoices,job:reminder --overtaken --note 'wrong rate'`,
		Args:    arguments("ID"),
		RunE: func(command *cobra.Command, args []string) error {
			rate, err := cli.ParseRate(pace)
			if err := errors.Join(err, checkNote(&p.note)); err != nil {
				return err
			}
			if request.Resend, err = givenResend(command, resend); err != nil {
				return err
			}
			limiter := &cli.Limiter{Process: &p.Process, Rate: rate}
			request.ID, request.Timeout, request.Batch, request.Pace = args[0], p.Timeout, rate.Batch(), limiter.Wait
			return p.withOpenInbox(command.Context(), func(ctx context.Context, db *database, _ time.Time) error {
				return notFoundAsExit(p.runRepair(ctx, db, request))
			})
		},
	}
	flags := command.Flags()
	flags.BoolVar(&request.Overtaken, "overtaken", false, "accept that messages run after later ones of their lanes")
	flags.StringSliceVar(&resend.Destinations, "resend", nil, "`names` of the destinations and jobs to which the handler sends again, or none")
	flags.BoolVar(&resend.SentNothing, "sent-nothing", false, "the first run has sent nothing: otherwise its messages and jobs run TWICE")
	flags.StringVar(&pace, "rate", "", "maximum `rate` of messages: 50/s, 100/m, 20/h (default: no limit)")
	flags.StringVar(&p.note, "note", "", "`text` that says why, without personal data")
	return command
}

// givenResend checks the flags --resend and --sent-nothing, which say what a repaired handler may send. It returns nil if
// neither is set.
func givenResend(command *cobra.Command, flags driver.Resend) (*driver.Resend, error) {
	const none = "none"
	for i, name := range flags.Destinations {
		flags.Destinations[i] = strings.TrimSpace(name)
	}
	switch hasList := changed(command, "resend") != ""; {
	case hasList && flags.SentNothing:
		return nil, cli.Usagef("--resend cannot be used with --sent-nothing")
	case flags.SentNothing:
	case !hasList:
		return nil, nil
	case len(flags.Destinations) == 0, slices.Contains(flags.Destinations, ""):
		return nil, cli.Usagef("--resend: a name is empty; to send nothing, pass --resend none")
	case slices.Equal(flags.Destinations, []string{none}):
		flags.Destinations = nil
	case slices.Contains(flags.Destinations, none):
		return nil, cli.Usagef("--resend: none cannot be combined with names")
	}
	return &flags, nil
}

// runRepair runs a planned repair with progress lines, and shows its state afterwards. It returns an error if keys are
// left.
func (p *program) runRepair(ctx context.Context, db *database, request operations.RepairRunRequest) error {
	read := func(ctx context.Context) (operations.Repair, error) { return db.admin.Repair(ctx, request.ID) }
	progressDue := p.ProgressTimer()
	request.OnProgress = func() {
		if !progressDue() {
			return
		}
		if r, err := p.Timed(ctx, read); err == nil { // An error is ignored here, because the repair itself reports one that persists.
			_, _ = fmt.Fprintf(p.Stderr, "repaired %s\n", r.Progress())
		}
	}
	request.OnStart = func(r operations.Repair) {
		if r.Resend != nil && slices.ContainsFunc(r.Resend.Destinations, isForBroker) {
			_, _ = fmt.Fprintln(p.Stderr, "WARNING: a receiver on a release before 0.10.0, or without ackafter, runs a resent message whose id it does not know.")
		}
	}
	// blocked counts the keys that wait behind a failed live message of their lane.
	blocked, err := p.acting(db, "").RunRepair(ctx, request)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("interrupted: %w\nto continue, run the same command again", err)
	} else if err != nil {
		return err
	}
	r, err := p.Timed(ctx, read)
	if err != nil {
		return err
	}
	view, err := p.newRepairsView(ctx, db, r)
	if err == nil {
		err = p.show(view)
	}
	switch {
	case err != nil, r.Left == 0:
		return err
	case blocked > 0:
		return fmt.Errorf(`the repair is not complete: failed messages block the lanes of %s; see "ackafter dead list --state all", and run it again`,
			display.Plural(int64(blocked), "key"))
	}
	return errors.New("the repair is not complete: remove the causes and run it again, or cancel it")
}

// isForBroker reports whether an outbox destination is published to a broker, and not run as a job.
func isForBroker(destination string) bool {
	_, isJob := driver.JobOf(destination)
	return !isJob
}

// notFoundAsExit converts inbox.ErrNotFound to the error that sets the exit code 3.
func notFoundAsExit(err error) error {
	if errors.Is(err, inbox.ErrNotFound) {
		return cli.NotFound(err.Error())
	}
	return err
}

func (p *program) repairStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "status",
		Short:   "Show the last repair of each consumer",
		Long:    "Show the last repair of each consumer, with its progress and the first keys that have failed.\nA new plan replaces the last repair. \"ackafter actions\" lists the earlier ones.",
		Example: `  ackafter repair status`,
		Args:    arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			return p.withInbox(command.Context(), func(ctx context.Context, db *database, _ time.Time) error {
				all, err := db.admin.Repairs(ctx, "")
				if err != nil {
					return err
				}
				view, err := p.newRepairsView(ctx, db, all...)
				if err != nil {
					return err
				}
				return p.show(view)
			})
		},
	}
}

func (p *program) repairCancelCommand() *cobra.Command {
	command := &cobra.Command{
		Use:   "cancel ID",
		Short: "Delete a plan, and leave its remaining keys as they are",
		Long: `Delete a plan with its messages. The keys that have run stay repaired, and a later plan with the
same take-back leaves them out. The exit code is 3 for an unknown ID.`,
		Example: `  ackafter repair cancel 5f0c9a2be1d3 --note 'wrong period'`,
		Args:    arguments("ID"),
		RunE: func(command *cobra.Command, args []string) error {
			if err := checkNote(&p.note); err != nil {
				return err
			}
			return p.withInbox(command.Context(), func(ctx context.Context, db *database, _ time.Time) error {
				canceled, err := p.acting(db, "").CancelRepair(ctx, args[0])
				if err != nil {
					return notFoundAsExit(err)
				}
				return p.show(canceledRepairView(canceled))
			})
		},
	}
	command.Flags().StringVar(&p.note, "note", "", "`text` that says why, without personal data")
	return command
}

// canceledRepairView is what "repair cancel" shows. The views in this file implement view (see program.go): text writes
// the output for people, and data returns the value for --json.
type canceledRepairView operations.Repair

func (v canceledRepairView) data() any { return v }

func (v canceledRepairView) text(w io.Writer) {
	// Left counts the keys that have not run again. Restarted counts those of them whose writes a pipeline has already
	// taken back.
	_, _ = fmt.Fprintf(w, "canceled the repair %s of %s; left as they were: %s\n", v.ID, display.Printable(v.Consumer), display.Plural(v.Left-v.Restarted, "key"))
	if v.Restarted > 0 {
		_, _ = fmt.Fprintf(w, "WARNING: taken back, with an unfinished new run: %s. \"ackafter dead list --state all\" shows their messages.\n", display.Plural(v.Restarted, "key"))
	}
}

// repairsView is what "repair status" and "repair run" show.
type repairsView struct {
	Repairs []repairStatus `json:"repairs"`
}

// repairStatus is a repair with the first of its keys that have failed.
type repairStatus struct {
	operations.Repair
	Failed []operations.OwedKey `json:"failed"`
}

func (p *program) newRepairsView(ctx context.Context, db *database, repairs ...operations.Repair) (*repairsView, error) {
	const failedLimit = 20
	v := &repairsView{Repairs: []repairStatus{}}
	for _, r := range repairs {
		failed, err := p.Timed(ctx, func(ctx context.Context) ([]operations.OwedKey, error) {
			return db.admin.FailedKeys(ctx, r.ID, failedLimit)
		})
		if err != nil {
			return nil, err
		}
		v.Repairs = append(v.Repairs, repairStatus{r, append([]operations.OwedKey{}, failed...)})
	}
	return v, nil
}

func (v *repairsView) data() any { return v }

func (v *repairsView) text(w io.Writer) {
	if len(v.Repairs) == 0 {
		_, _ = fmt.Fprintln(w, "There is no repair.")
		return
	}
	var all []operations.Repair
	for i := range v.Repairs {
		all = append(all, v.Repairs[i].Repair)
	}
	writeRepairs(w, all)
	for i := range v.Repairs {
		r := &v.Repairs[i]
		if len(r.Failed) == 0 {
			continue
		}
		_, _ = fmt.Fprintf(w, "\nThe first keys of %s that have failed:\n", r.ID)
		t := newTable(w)
		for _, k := range r.Failed {
			t.row("  "+keyOfTenant(k.MessageKey, k.Tenant), display.Shortened(k.Error, 6*errorLimit))
		}
		t.flush()
	}
}

func writeRepairs(w io.Writer, repairs []operations.Repair) {
	t := newTable(w)
	t.row("REPAIR", "CONSUMER", "TAKE-BACK", "STATE", "DONE", "PLANNED", "RESEND")
	for i := range repairs {
		r := &repairs[i]
		t.row(r.ID, r.Consumer, r.TakeBack, string(r.State), r.Progress(), r.PlannedAt.UTC().Format(display.MomentLayout), r.ResendText())
	}
	t.flush()
}

const repairPlanHelp = `Select keys of a consumer, find their messages in SOURCE, and store both as a plan. No key or
message changes until "ackafter repair run". The plan replaces the consumer's last one, unless
that has started and is not complete. "ackafter help replay" describes the sources. A job with a Key
and a schedule need no SOURCE, because their keys keep the arguments.

One of these selects the keys:
  --handled-from, --handled-to   those handled in a period, by the database's clock. Unless you
                                 pass --worker, it leaves out those whose handler had the take-back
  --conflicts                    those for which a sender's repair has sent a corrected message.
                                 It needs no SOURCE, and takes the newest message of each key
  --keys FILE                    those in a file. Each line is a JSON object with consumer, tenant,
                                 message_key and handled_at. A key that has run later is left out
  --undone                       those that "forget --undo" has deleted, and that have not run since
  none of them, but --reverted   those of all selected messages, even if they are purged
--where, --worker and --skipped narrow the selection.

Say what becomes of the earlier writes:
  --take-back NAME   the handler's inbox.TakeBack of that name reverts them
  --reverted         you revert them before the run
  --skipped          there are none, because the handler returned Skip

In the topic or stream that the consumer has read, the command finds messages at their stored
positions. It reads on to the end, to count the keys that later messages have overtaken. In an
archive it derives keys, and any key with a lane counts as overtaken. It leaves out and names the
keys that are erased, corrected or already repaired, or whose messages it does not find. With
--conflicts it also leaves out the dead letters with the reason "resent" whose keys are unknown.

The exit code is 3 if there is nothing to repair.

` + whereHelp

// repairPlanFlags are the flags of "repair plan".
type repairPlanFlags struct {
	replay.RepairRequest
	selection *rangeFlags
	from, to  string
}

func (p *program) repairPlanCommand() *cobra.Command {
	engine := &replay.Engine{Process: &p.Process}
	var f repairPlanFlags
	command := &cobra.Command{
		Use:   "plan CONSUMER [SOURCE]",
		Short: "Select the keys of a repair, and store them with their messages",
		Long:  repairPlanHelp,
		Example: `  ackafter repair plan billing kafka:orders --take-back wrong-rate --handled-from 2026-12-30T09:00Z --handled-to 2026-12-30T14:00Z --where json:type=paid
  ackafter repair plan invoice --take-back wrong-rate --handled-from 2026-12-01 --handled-to 2026-12-02
  ackafter repair plan ledger --conflicts --take-back corrected`,
		Args: cobra.ArbitraryArgs,
		RunE: func(command *cobra.Command, args []string) error {
			if err := f.check(command, args); err != nil {
				return err
			}
			return p.withOpenInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
				f.Inbox, f.Now = db.replayInbox(), now
				f.Inbox.Admin = p.acting(db, "")
				plan, err := engine.PlanRepair(ctx, &f.RepairRequest)
				// An empty plan is shown together with its error, because it says which keys were left out.
				if plan == nil {
					return err
				}
				return errors.Join(p.show((*repairPlanView)(plan)), err)
			})
		},
	}
	addBrokerFlags(command, engine)
	addLayerFlags(command, engine)
	f.selection = newRangeFlags(command)
	addLanesFlag(command, &f.Lanes)
	addKeyFlags(command, &f.Consumer)
	flags := command.Flags()
	flags.StringVar(&f.TakeBack, "take-back", "", "`name` of the take-back that runs before the handler")
	flags.BoolVar(&f.Reverted, "reverted", false, "you revert the writes yourself, so no take-back runs")
	flags.StringVar(&f.from, "handled-from", "", "select the keys that were handled since this `time`, in the format of --from-time")
	flags.StringVar(&f.to, "handled-to", "", "and before this `time`")
	flags.BoolVar(&f.Conflicts, "conflicts", false, "select the conflicts that a sender's repair has caused")
	flags.StringVar(&f.KeysPath, "keys", "", "select the keys in this `file`; - is standard input")
	flags.BoolVar(&f.Undone, "undone", false, "select the undone keys that have not run again")
	flags.BoolVar(&f.OnlySkipped, "skipped", false, "only the keys whose handler returned Skip")
	flags.StringArrayVar(&f.Workers, "worker", nil, "only the keys that the process with this `name` has handled; repeatable")
	flags.BoolVar(&f.RepeatCalls, "repeat-calls", false, "accept that pipelines make their external calls again")
	flags.Var(newChoice(new(string), replay.Partitioners...), "kafka-partitioner", "`name` of the partitioner of the topic's producers, as for \"replay run\"")
	complete(command, "kafka-partitioner", replay.Partitioners...)
	return command
}

// check checks the command line, and fills the rest of the embedded request from it.
func (f *repairPlanFlags) check(command *cobra.Command, args []string) (err error) {
	names := []string{"CONSUMER", "SOURCE"}
	hasSource := !f.Conflicts && len(args) != 1
	if !hasSource {
		names = names[:1]
	}
	if err := errors.Join(arguments(names...)(command, args), f.checkSelection(command)); err != nil {
		return err
	}
	f.Consumer.Name = args[0]
	var source replay.Endpoint
	if ofSource := changed(command, "from-time", "to-time", "from-offset", "to-offset", "lanes"); !hasSource && ofSource != "" {
		return cli.Usagef("--%s needs a SOURCE", ofSource)
	}
	if hasSource {
		if source, err = replay.ParseEndpoint("SOURCE", args[1], replay.OnKafka, replay.OnRabbitMQ, replay.InFile); err != nil {
			return err
		}
	}
	if f.KeysPath == "-" && source.Kind == replay.InFile && source.Name == "-" {
		return cli.Usagef("--keys and SOURCE cannot both be standard input")
	}
	if f.HandledFrom, err = parseTimeFlag("handled-from", f.from); err != nil {
		return err
	}
	if f.HandledTo, err = parseTimeFlag("handled-to", f.to); err != nil {
		return err
	}
	err = errors.Join(f.selection.check(command, source), f.Consumer.Check(), f.Lanes.Check())
	f.Selection = f.selection.Selection
	f.Lanes.Partitioner = givenPartitioner(command)
	return err
}

// checkSelection rejects the flags that exclude each other.
func (f *repairPlanFlags) checkSelection(command *cobra.Command) error {
	selections := len(slices.DeleteFunc([]bool{f.from != "", f.KeysPath != "", f.Undone, f.Conflicts}, func(given bool) bool { return !given }))
	switch ofSource := changed(command, "from-time", "to-time", "from-offset", "to-offset", "lanes"); {
	case changed(command, "limit") != "":
		return cli.Usagef("--limit cannot be used with a repair")
	case (f.from == "") != (f.to == ""):
		return cli.Usagef("--handled-from and --handled-to need each other: end the period when the last wrong process stopped")
	case changed(command, "keys") != "" && f.KeysPath == "":
		return cli.Usagef("--keys: must not be empty")
	case selections > 1:
		return cli.Usagef("pass only one of --handled-from, --conflicts, --keys and --undone")
	case selections == 0 && !f.Reverted:
		return cli.Usagef("select the keys with --handled-from and --handled-to, --conflicts, --keys or --undone")
	case f.Conflicts && ofSource != "":
		return cli.Usagef("--%s cannot be used with --conflicts", ofSource)
	case f.TakeBack != "" && f.Reverted:
		return cli.Usagef("--take-back cannot be used with --reverted")
	case f.TakeBack == "" && !f.Reverted && !f.OnlySkipped:
		return cli.Usagef("pass --take-back with the name that the handler gives to inbox.TakeBack, or the messages would write twice")
	case f.TakeBack != "" && !intake.IsTakeBackName(f.TakeBack):
		return cli.Usagef("--take-back %q: must have at most 100 letters, digits, dots, hyphens or underscores", f.TakeBack)
	}
	return nil
}

// repairPlanView is what "repair plan" shows.
type repairPlanView replay.RepairPlan

func (v *repairPlanView) data() any { return v }

func (v *repairPlanView) text(w io.Writer) {
	_, _ = fmt.Fprintf(w, "to repair: %s of consumer %s, from %s\n", display.Plural(v.Keys, "key"), display.Printable(v.Consumer), display.Printable(v.Source))
	if len(v.Workers) > 0 {
		t := newTable(w)
		t.row("  HANDLED BY", "KEYS")
		for _, worker := range slices.Sorted(maps.Keys(v.Workers)) {
			t.row("  "+worker, display.Grouped(v.Workers[worker]))
		}
		t.flush()
	}
	writeKeyGroups(w, "LEFT OUT", v.LeftOut)
	for _, note := range v.Notes {
		_, _ = fmt.Fprintln(w, note)
	}
	if v.ID == "" {
		return
	}
	count := func(n int64, thing, format string) {
		if n > 0 {
			_, _ = fmt.Fprintf(w, format+"\n", display.Plural(n, thing))
		}
	}
	count(v.Skipped, "message", "The handler returned Skip for %s. Those get no take-back.")
	count(int64(v.Calls), "external call", "The repair repeats %s.")
	count(int64(v.Unsent), "unpublished outbox message", "The keys have %s. The repair deletes none.")
	for _, destination := range slices.Sorted(maps.Keys(v.Waiting)) {
		_, _ = fmt.Fprintf(w, "Timers or scheduled messages among those: %s for %s. They KEEP their wrong content unless --resend has that name.\n",
			display.Grouped(v.Waiting[destination]), display.Printable(destination))
	}
	count(v.Overtaken, "key", "Later messages of their lanes may have overtaken %s already.")
	count(v.InLanes, "key", "More can arrive in the lanes of %s. A handler that overwrites state would set it back, so the run needs --overtaken.")
	_, _ = fmt.Fprintf(w, "Nothing has run yet. To start: ackafter repair run %s\n", v.ID)
}
