package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/text/display"
)

const checkHelp = `Report problems that weaken the exactly-once guarantee or can stop a consumer: database
settings (durability, timeouts, standbys, a connection pooler, privileges, missing keys),
tables of the wrong version, and renamed consumers. On Citus it also checks how the tables are
distributed, and the settings of each worker. The command changes no row.
Each finding has a code for --accept, and says what it means and how to fix it.

For a role that lacks privileges, it prints the GRANT statements. Those for the outbox are
only information, and appear if the role has some privilege on its tables.

It also reports the states of "ackafter stats" in which work does not get done, and processes
that ignore a pause. These are warnings, except that "stopped" is only information.

It lists the reports that a failover or a restore has lost commits, as "lost_commits". They
never change the exit code. See docs/recovery.md.

On PostgreSQL it warns of each sequence that is behind its table's ids, as after a move by
logical replication, and prints the SQL that advances it. If the role may not read a sequence,
the command draws one id in a transaction that it rolls back. Without the privilege to insert
either, it cannot test that sequence.

It warns of a schedule that no running process has ("schedule_overdue"), if the role may read
the schedules.

On PostgreSQL it also warns of row-level security on any of the tables, and of a transaction,
standby or replication slot that holds back vacuum ("vacuum_held").

With a SOURCE (kafka:TOPIC or sqs:QUEUE), it compares the consumer's retention with the
broker's, because the broker can redeliver a message for as long as it keeps it. The broker
flags are those of "ackafter replay". For a sender that cannot be queried, such as a partner,
an outbox or a RabbitMQ queue, pass --repeats: how long it may resend a message.

Settings depend on the role, the database and the connection, so use the service's URL.
For SQLite, only the settings stored in the file are visible. A service logs its own
findings at startup as "inbox: check".

The exit code is 1 if a finding has severity "error", or "warning" with --strict.`

// defaultHandlerTimeout is the default of inbox.Config.HandlerTimeout.
const defaultHandlerTimeout = 30 * time.Second

// checkFlags are the flags of "check".
type checkFlags struct {
	advice  driver.AdviceRequest
	repeats time.Duration
	strict  bool
	accept  []string
	sources []replay.Endpoint
}

func (p *program) checkCommand() *cobra.Command {
	var f checkFlags
	engine := &replay.Engine{Process: &p.Process}
	command := &cobra.Command{
		Use:     "check [SOURCE ...]",
		Aliases: []string{"doctor"},
		Short:   "Check database settings, consumer names and retention",
		Long:    checkHelp,
		Example: `  ackafter check
  ackafter check --consumer billing --handler-timeout 2m
  ackafter check --consumer billing kafka:orders --brokers kafka:9092 --strict
  ackafter check --consumer webhooks --repeats 72h
  ackafter check --json | jq -r '.findings[] | select(.severity == "error").code'`,
		RunE: func(command *cobra.Command, args []string) error {
			if err := f.check(args); err != nil {
				return err
			}
			return p.withDatabase(command.Context(), func(ctx context.Context, db *database) error {
				return p.check(ctx, db, engine, &f)
			})
		},
	}
	addBrokerFlags(command, engine)
	flags := command.Flags()
	flags.StringVar(&f.advice.Consumer, "consumer", "", "also check the parked messages and the retention of this `consumer` (default: none)")
	durationFlag(flags, &f.advice.HandlerTimeout, "handler-timeout", defaultHandlerTimeout, "HandlerTimeout of the service; 0 or less: none")
	durationFlag(flags, &f.repeats, "repeats", 0, "how long a sender may resend a message (default: unknown)")
	flags.StringSliceVar(&f.accept, "accept", nil, "report findings with these `codes` as info, such as fsync (default: none)")
	flags.BoolVar(&f.strict, "strict", false, "exit with code 1 on warnings too")
	return command
}

// check checks the command line.
func (f *checkFlags) check(args []string) error {
	for _, arg := range args {
		source, err := replay.ParseEndpoint("SOURCE", arg, replay.OnKafka, replay.OnSQS)
		if err != nil {
			return err
		}
		f.sources = append(f.sources, source)
	}
	switch {
	case f.repeats < 0:
		return cli.Usagef("--repeats %v: must not be negative", f.repeats)
	case f.advice.Consumer == "" && len(f.sources) > 0:
		return cli.Usagef("--consumer is required with SOURCE")
	case f.advice.Consumer == "" && f.repeats > 0:
		return cli.Usagef("--consumer is required with --repeats")
	}
	return nil
}

// These errors set the exit code after the findings are printed.
var (
	errFindings = errors.New("the exactly-once guarantee does not hold with these settings")
	errWarnings = errors.New("there are warnings, and --strict is set")
)

// check collects the findings, prints them, and returns an error if their severity calls for the exit code 1.
func (p *program) check(ctx context.Context, db *database, engine *replay.Engine, f *checkFlags) error {
	found, checkErr := db.admin.Findings(ctx, f.advice)
	// found is nil only if the settings could not be read. After any other error, show the findings so far.
	if found == nil {
		return checkErr
	}
	// The retention is stored in the inbox tables, so it can be compared only if those are usable.
	if (len(f.sources) > 0 || f.repeats > 0) && db.admin.Check(ctx) == nil {
		windows, err := p.checkWindows(ctx, db, engine, f)
		found = append(found, windows...)
		checkErr = cmp.Or(err, checkErr)
	}
	health.AcceptFindings(found, f.accept)
	health.SortFindings(found)
	if err := cmp.Or(p.show(checkView(found)), checkErr); err != nil {
		return err
	}
	for _, one := range found {
		switch {
		case one.Code == health.LossCode: // This is a report of lost commits. A failover must not block the next deployment.
		case one.Severity == inbox.SeverityError:
			return errFindings
		case one.Severity == inbox.SeverityWarning && f.strict:
			return errWarnings
		}
	}
	return nil
}

// checkWindows compares the consumer's retention with how long messages can be redelivered.
func (p *program) checkWindows(ctx context.Context, db *database, engine *replay.Engine, f *checkFlags) ([]inbox.Finding, error) {
	consumers, err := db.admin.Consumers(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(consumers, func(c operations.Consumer) bool { return c.Name == f.advice.Consumer })
	if i < 0 {
		return []inbox.Finding{{
			Code: "window", Severity: inbox.SeverityWarning, Setting: "consumer " + f.advice.Consumer, Value: "has never run with this database",
			Meaning: "Its retention is unknown, so it was not compared with how long messages can be redelivered.",
			Advice:  "Check again after it has run. If it has run, check its name: ackafter stats lists the consumers.",
		}}, nil
	}
	retention := consumers[i].Retention
	var found []inbox.Finding
	for _, source := range f.sources {
		one, err := engine.CheckWindow(ctx, source, retention)
		if err != nil {
			return found, err
		}
		for i := range one {
			one[i].Setting += ", " + source.Text
		}
		found = append(found, one...)
	}
	if retention > 0 && f.repeats > retention {
		found = append(found, inbox.Finding{
			Code: "window", Severity: inbox.SeverityWarning, Setting: "Config.Retention, --repeats",
			Value:   fmt.Sprintf("%v, messages are repeated for %v", retention, f.repeats),
			Meaning: "A message that is repeated after its key was purged runs again, unless its position or event time shows that it is an old one.",
			Advice:  "Set Retention above the longest time for which senders repeat messages.",
		})
	}
	return found, nil
}

// checkView is what "check" shows. The type implements view (see program.go): text writes the output for people, and
// data returns the value for --json.
type checkView []inbox.Finding

// finding is an inbox.Finding as JSON.
type finding struct {
	Severity inbox.Severity `json:"severity"`
	Code     string         `json:"code"`
	Setting  string         `json:"setting"`
	Value    string         `json:"value"`
	Meaning  string         `json:"meaning"`
	Advice   string         `json:"advice"`
}

func (v checkView) data() any {
	data := struct {
		Findings []finding `json:"findings"`
	}{Findings: []finding{}}
	for _, f := range v {
		data.Findings = append(data.Findings, finding{f.Severity, f.Code, f.Setting, f.Value, f.Meaning, f.Advice})
	}
	return data
}

func (v checkView) text(w io.Writer) {
	if len(v) == 0 {
		_, _ = fmt.Fprintln(w, "No problems found.")
		return
	}
	t := newTable(w)
	t.row("SEVERITY", "CODE", "SETTING", "VALUE")
	for _, f := range v {
		t.row(string(f.Severity), f.Code, f.Setting, f.Value)
	}
	t.flush()
	for _, f := range v {
		_, _ = fmt.Fprintf(w, "\n%s: %s\n  To do: %s\n", display.Printable(f.Setting), display.Printable(f.Meaning), display.Printable(f.Advice))
	}
}
