package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

const pauseHelp = `Pause a consumer in all its processes. Within 5 s they start no more handlers. Running
handlers finish. Messages wait in order and use no attempts, but THE BROKER STILL DELETES
THOSE THAT OUTLAST ITS RETENTION OR TTL. The Idempotency-Key middleware is not paused.
The exit code is 3 if the consumer has never run.

With --wait, the command returns only when every process has confirmed the pause and runs no
handler. For one that has crashed or does not report, it waits a little longer than HandlerTimeout.
If --timeout passes first, the exit code is 1 and the pause stays. It cannot see a process that
calls neither Run nor RunParked.

` + processWarning

// processWarning is shown for every consumer, because the database does not show which consumers are used through
// Process.
const processWarning = `Warning: callers of Process get ErrPaused, and must keep the message themselves. A client
that counts this as a failed delivery can drop it or send it to a poison queue, as with NATS
MaxDeliver or on Lambda. Stop such clients during the pause. Run is not affected by this.`

const outboxPauseHelp = `Pause the relays of an outbox destination. Within 5 s they send no more messages. New
messages are still added, and wait in the table. Destinations are not registered, so any
name is accepted; the output warns if the outbox has no trace of it.`

const storedPauseHelp = `

The pause outlasts restarts. It ends after --for, or when you resume. "ackafter stats" shows
it, and names the processes that have not confirmed it. The command writes a JSON audit line to
standard error.

A second pause can extend the first, and adds its note. The same user can repeat a pause that has
no end with the same note. Otherwise the command says who has paused, changes nothing, and exits
with 1.`

const resumeHelp = ` Work continues within 5 s. If there is no
such pause, the command says so and succeeds. It writes a JSON audit line to standard error.`

func (p *program) pauseCommands() []*cobra.Command {
	return []*cobra.Command{
		p.pauseCommand(&cobra.Command{
			Use: "pause CONSUMER", Short: "Pause a consumer in all its processes", Long: pauseHelp + storedPauseHelp,
			Example: "  ackafter pause billing --for 1h --note 'jo: the bank is down for maintenance'",
			Args:    arguments("CONSUMER"),
		}, consumerTarget),
		p.resumeCommand(&cobra.Command{
			Use: "resume CONSUMER", Short: "End the pause of a consumer",
			Long: `End the pause of "ackafter pause".` + resumeHelp + `
It also ends the pauses for a dependency and for the circuit breaker. The breaker then stays
closed for a minute, in which FAILURES USE ATTEMPTS. The exit code is 3 if the consumer has
never run.`,
			Example: "  ackafter resume billing",
			Args:    arguments("CONSUMER"),
		}, consumerTarget),
	}
}

func (p *program) outboxPauseCommands() []*cobra.Command {
	return []*cobra.Command{
		p.pauseCommand(&cobra.Command{
			Use: "pause DESTINATION", Short: "Stop sending to a destination", Long: outboxPauseHelp + storedPauseHelp,
			Example: "  ackafter outbox pause orders --for 30m --note 'jo: broker upgrade'",
			Args:    arguments("DESTINATION"),
		}, destinationTarget),
		p.resumeCommand(&cobra.Command{
			Use: "resume DESTINATION", Short: "End the pause of a destination",
			Long:    `End the pause of "ackafter outbox pause".` + resumeHelp,
			Example: "  ackafter outbox resume orders",
			Args:    arguments("DESTINATION"),
		}, destinationTarget),
	}
}

// pauseTarget names a consumer or a destination.
type pauseTarget struct {
	Consumer    string `json:"consumer,omitempty"`
	Destination string `json:"destination,omitempty"`
}

func consumerTarget(name string) pauseTarget    { return pauseTarget{Consumer: name} }
func destinationTarget(name string) pauseTarget { return pauseTarget{Destination: name} }

func (t pauseTarget) String() string {
	if t.Destination != "" {
		return "destination " + display.Printable(t.Destination)
	}
	return "consumer " + display.Printable(t.Consumer)
}

// pauseCommand completes command as "pause" or "outbox pause". target turns the argument into the name of a consumer or
// of a destination.
func (p *program) pauseCommand(command *cobra.Command, target func(name string) pauseTarget) *cobra.Command {
	length := new(time.Duration)
	durationFlag(command.Flags(), length, "for", 0, "end the pause after this `duration`, such as 90m (default: only resume ends it)")
	note := command.Flags().String("note", "", "`text` that says who pauses and why, without personal data")
	wait := new(bool)
	if isConsumer := target("name").Consumer != ""; isConsumer {
		command.Flags().BoolVar(wait, "wait", false, "wait until no process runs a handler")
	}
	command.RunE = func(command *cobra.Command, args []string) error {
		switch {
		case command.Flags().Changed("for") && *length <= 0:
			return cli.Usagef("--for %v: must be positive", *length)
		case isLongNote(*note):
			return errLongNote
		}
		line := pauseLine{Event: command.CommandPath(), pauseTarget: target(args[0]), Note: strings.TrimSpace(*note)}
		return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) (err error) {
			var saved driver.Pause
			v := pausedView{now: now}
			if line.Destination != "" {
				saved, v.Unknown, err = p.acting(db, line.Note).PauseOutbox(ctx, line.Destination, *length, line.Note)
			} else {
				saved, err = p.acting(db, line.Note).Pause(ctx, line.Consumer, *length, line.Note)
			}
			v.pauseEntry = newPauseEntry(&saved)
			line.Until = cli.JSONTime(saved.Until)
			if err := p.reportPause(line, now, v, err); err != nil || !*wait {
				return err
			}
			return p.awaitPause(ctx, db, &saved)
		})
	}
	return command
}

// resumeCommand completes command as "resume" or "outbox resume".
func (p *program) resumeCommand(command *cobra.Command, target func(name string) pauseTarget) *cobra.Command {
	command.RunE = func(command *cobra.Command, args []string) error {
		v := resumedView{pauseTarget: target(args[0])}
		return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) (err error) {
			if v.Destination != "" {
				v.WasPaused, err = p.acting(db, "").ResumeOutbox(ctx, v.Destination)
			} else {
				v.WasPaused, err = p.acting(db, "").Resume(ctx, v.Consumer)
			}
			return p.reportPause(pauseLine{Event: command.CommandPath(), pauseTarget: v.pauseTarget}, now, v, err)
		})
	}
	return command
}

// pauseLine is the audit line of a pause or a resume.
type pauseLine struct {
	Time  time.Time `json:"time"`
	Event string    `json:"event"`
	pauseTarget
	Until    *time.Time `json:"until,omitempty"`
	Note     string     `json:"note,omitempty"`
	Complete bool       `json:"complete"`
}

// reportPause writes the audit line and shows the result of a command on a consumer or a destination, such as a pause. It
// writes the line after a failure too, because a COMMIT that got no response may have succeeded.
func (p *program) reportPause(line pauseLine, now time.Time, v view, err error) error {
	err = operations.Refusal(err)
	if errors.Is(err, inbox.ErrNotFound) {
		return cli.NotFound(err.Error())
	}
	line.Time = now.UTC()
	line.Complete = err == nil
	auditErr := p.writeAudit(line)
	if err == nil {
		err = p.show(v)
	}
	return errors.Join(err, auditErr)
}

// pauseEntry is a driver.Pause as JSON.
type pauseEntry struct {
	pauseTarget
	Reason driver.PauseReason `json:"reason"`
	Worker string             `json:"worker,omitempty"`
	Note   string             `json:"note"`
	Since  *time.Time         `json:"since"`
	Until  *time.Time         `json:"until"` // null: no end is set
}

func newPauseEntry(p *driver.Pause) pauseEntry {
	return pauseEntry{pauseTarget{p.Consumer, p.Destination}, p.Reason, p.Worker, p.Note, cli.JSONTime(p.Since), cli.JSONTime(p.Until)}
}

// pausedView is what "pause" and "outbox pause" show. Unknown means that the outbox has no trace of the destination,
// whose name may be misspelled. The views in this file implement view (see program.go): text writes the output for
// people, and data returns the value for --json.
type pausedView struct {
	pauseEntry
	Unknown bool `json:"unknown_destination,omitempty"`
	now     time.Time
}

func (v pausedView) data() any { return v }

func (v pausedView) text(w io.Writer) {
	end := "it is resumed"
	if v.Until != nil {
		end = display.Moment(*v.Until, v.now)
	}
	_, _ = fmt.Fprintf(w, "paused %s until %s\n", v.pauseTarget, end)
	if v.Consumer != "" {
		_, _ = fmt.Fprintln(w, processWarning)
	}
	if v.Unknown {
		_, _ = fmt.Fprintln(w, "The outbox has no message and no relay's lease for this destination: check its name.")
	}
}

// resumedView is what "resume" and "outbox resume" show.
type resumedView struct {
	pauseTarget
	WasPaused bool `json:"was_paused"`
}

func (v resumedView) data() any { return v }

func (v resumedView) text(w io.Writer) {
	if v.WasPaused {
		_, _ = fmt.Fprintln(w, "resumed", v.pauseTarget)
	} else {
		_, _ = fmt.Fprintln(w, v.pauseTarget, "was not paused by an operator")
	}
}

// writePauses writes the table of pauses in the output of "stats".
func (s *statsView) writePauses(w io.Writer) {
	if len(s.Pauses) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w)
	type row = driver.Pause
	writeColumns(w, s.Pauses, []tableColumn[row]{
		{"PAUSED", always, func(r *row) string { return pauseTarget{r.Consumer, r.Destination}.String() }},
		{"REASON", always, func(r *row) string { return string(r.Reason) }},
		{"PROCESS", always, func(r *row) string { return cmp.Or(r.Worker, "all") }},
		{"SINCE", always, func(r *row) string { return display.Moment(r.Since, s.now) }},
		{"UNTIL", ifFilled, func(r *row) string { return display.Moment(r.Until, s.now) }},
		{"NOTE", ifFilled, func(r *row) string { return r.Note }},
	})
}

// awaitPause returns when no instance can run a handler any more.
func (p *program) awaitPause(ctx context.Context, db *database, pause *driver.Pause) error {
	const interval = 200 * time.Millisecond
	var busy []string
	for {
		found, err := busyInstances(ctx, db, pause)
		if err == nil {
			if busy = found; len(busy) == 0 {
				return nil
			}
			err = p.Wait(ctx, interval)
		}
		switch {
		case err == nil:
		case len(busy) > 0:
			return fmt.Errorf("the pause is stored, but these processes may still run handlers: %s; to wait longer, run the command again: %w", display.QuotedList(busy), err)
		default:
			return fmt.Errorf("the pause is stored, but the reports of the processes cannot be read: %w", err)
		}
	}
}

// busyInstances returns the names of the processes that may still be running a handler of the paused consumer.
func busyInstances(ctx context.Context, db *database, pause *driver.Pause) (workers []string, err error) {
	now, err := db.admin.Now(ctx)
	if err != nil {
		return nil, err
	}
	reports, err := db.admin.Instances(ctx, pause.Consumer)
	for i := range reports {
		if mayRunHandlers(&reports[i], pause.Since, now) {
			workers = append(workers, reports[i].Worker)
		}
	}
	return workers, err
}

// mayRunHandlers reports whether an instance may still be running a handler during a pause. An instance that no longer
// reports may have crashed, but it may also be frozen, or unable to write its heartbeat. Even then it starts no handler
// after the pause has taken effect, and commits none after the handler's time limit. So it counts as busy until both
// times have passed.
func mayRunHandlers(i *driver.Instance, pausedAt, now time.Time) bool {
	const takesEffect = 5 * time.Second
	// An instance has confirmed the pause if a heartbeat since then says that it obeys and runs no handler.
	hasConfirmed := i.Pause == driver.PauseObeyed && len(i.Running) == 0 && !i.Beat.Before(pausedAt)
	// The heartbeat's Intake includes Longest: how long a handler's transaction can last in that instance.
	report, _ := intake.Decode(i.Intake)
	switch {
	case i.Stopped, hasConfirmed:
		return false
	case i.Live:
		return true
	}
	return now.Before(pausedAt.Add(takesEffect + report.Longest))
}
