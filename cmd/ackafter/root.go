package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
)

// This file builds the tree of commands, and checks the flags that all of them share. The type program, which holds the
// global flags and the streams, is declared in program.go.

// environmentURL is the variable that supplies the default of --database.
const environmentURL = "ACKAFTER_DATABASE_URL"

const defaultTimeout = 30 * time.Second

const rootHelp = `ackafter administers the inbox. It creates the tables, looks up message keys, and
lists, retries or discards dead letters and outbox messages. "ackafter ui" serves a web
dashboard.

The database comes from --database or ` + environmentURL + `:
  postgres://user:password@host:port/database    PostgreSQL, with any option of pgx (?sslmode=...)
  'host=db user=app dbname=shop'                 PostgreSQL, as a connection string
  mysql://user:password@host:port/database       MySQL or MariaDB, with driver options (?tls=true)
  'user:password@tcp(host:port)/database'        the same, as a DSN of go-sql-driver/mysql
                                                 (both take ssl-mode and ssl-ca too)
  sqlite:path/to/file.db                         a SQLite file
  file:path/to/file.db?...                       a SQLite file, as a SQLite URI
Prefer the variable when the URL holds a password: other users of the machine can
see command lines. PGPASSWORD and ~/.pgpass work too. No command prints a
password.

A duration is written like 30s, 90m, 1h30m or 7d. A time is an age (90m, "2 days ago"), "now",
a date, or a date and a time: as the commands print it, in RFC 3339, or like "2026-01-31 08:00".
Without an offset it is UTC. Give any other zone as an offset: "2026-01-31 08:00+01:00".

Looking up a key does not get slower as the tables grow. With very many tenants, or on
Citus, pass --tenant and --consumer to avoid a scan. "stats", "pipeline list", "consumer rename"
and "horizon reset" can read whole tables, "forget" and "outbox" read the whole outbox, and
"show" reads all jobs and parked messages, so they may need a longer --timeout. Commands that work
in batches cover the rows that existed at their start, and so finish while new rows arrive.

Exit codes:
  0  success
  1  failure: the database is unreachable, the tables are missing or have the wrong version, ...
  2  invalid command line
  3  not found: no such key, consumer, timer or parked message, nothing to retry or to discard`

const rootExample = `  export ` + environmentURL + `=postgres://app@db.internal/shop
  ackafter migrate up
  ackafter show 'A1|order.paid'
  ackafter dead list --consumer billing --json
  ackafter ui`

func (p *program) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:               "ackafter",
		Short:             "Administer the inbox: tables, handled keys, dead letters",
		Long:              rootHelp,
		Example:           rootExample,
		Args:              cobra.ArbitraryArgs,
		RunE:              p.runRoot,
		SilenceErrors:     true,
		SilenceUsage:      true,
		PersistentPreRunE: func(command *cobra.Command, _ []string) error { return p.checkFlags(command) },
	}
	root.SetFlagErrorFunc(flagError)
	flags := root.PersistentFlags()
	flags.StringVar(&p.databaseURL, "database", "", "`URL` of the database (default: $"+environmentURL+")")
	flags.StringVar(&p.schema, "schema", "", "PostgreSQL `schema` of the tables (default: the first of search_path)")
	flags.BoolVar(&p.json, "json", false, "print JSON")
	durationFlag(flags, &p.Timeout, "timeout", defaultTimeout, "time limit of the command, or of each database call in commands that work in batches; must be positive")
	flags.StringVar(&p.user, "user", "", "`name` that is stored with a change (default: $"+environmentUser+", or the system's user)")
	durationFlag(flags, &p.actionRetention, "action-retention", operations.DefaultActionRetention, "how long the record of a change is kept; must be positive")
	root.Flags().Bool("version", false, `print the version, like "ackafter version"`)
	root.AddCommand(p.migrateCommand(), p.checkCommand(), p.showCommand(), p.deadCommand(), p.purgeCommand(), p.statsCommand(), p.forgetCommand(), p.versionCommand())
	root.AddCommand(p.replayCommand(), p.repairCommand(), p.pipelineCommand(), p.horizonCommand(), p.outboxCommand(), p.timerCommand(), p.consumerCommand(), p.uiCommand(), p.actionsCommand())
	root.AddCommand(p.pauseCommands()...)
	p.completeConsumers(root)
	p.addNoteFlags(root)
	return root
}

// runRoot runs "ackafter" without a known subcommand. It prints the version for --version, and otherwise fails.
func (p *program) runRoot(command *cobra.Command, args []string) error {
	if changed(command, "version") != "" && len(args) == 0 {
		return p.showVersion()
	}
	return needsCommand(command, args)
}

// completeConsumers registers the shell completion of --consumer for command and its subcommands. The names come from the
// database.
func (p *program) completeConsumers(command *cobra.Command) {
	if command.Flags().Lookup("consumer") != nil {
		names := func(command *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
			err := p.withDatabase(command.Context(), func(ctx context.Context, db *database) error {
				all, err := db.admin.Consumers(ctx)
				names = cli.ConsumerNames(all)
				return err
			})
			if err != nil {
				return nil, cobra.ShellCompDirectiveError
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		}
		if err := command.RegisterFlagCompletionFunc("consumer", names); err != nil {
			panic(err) // The flag is not defined.
		}
	}
	for _, sub := range command.Commands() {
		p.completeConsumers(sub)
	}
}

// checkFlags checks the rules that apply to all commands. It also notes the value of --consumer, which is looked up
// when the database is opened.
func (p *program) checkFlags(command *cobra.Command) error {
	if p.Timeout <= 0 {
		return cli.Usagef("--timeout %v: must be positive", p.Timeout)
	}
	if p.actionRetention <= 0 {
		return cli.Usagef("--action-retention %v: must be positive", p.actionRetention)
	}
	// The listed commands handle an unknown consumer name themselves.
	if f := command.Flags().Lookup("consumer"); f != nil && !slices.Contains([]string{"check", "plan", "rewind", "reset", "stats"}, command.Name()) {
		p.consumer = f.Value.String()
	}
	var err error
	command.Flags().Visit(func(f *pflag.Flag) {
		if err == nil && f.Value.Type() == "string" {
			err = checkText("--"+f.Name+":", f.Value.String())
		}
	})
	return errors.Join(err, checkNote(&p.note))
}

// checkText checks an argument or a flag's value. It rejects an empty value, which usually comes from an unset shell
// variable and could otherwise select all messages or another database.
func checkText(name, value string) error {
	switch {
	case value == "":
		return cli.Usagef("%s must not be empty", name)
	case !utf8.ValidString(value) || strings.ContainsRune(value, 0):
		return cli.Usagef("%s must be valid UTF-8 without NUL", name)
	}
	return nil
}

// flagError turns an error of the flag parser into a usage error. It adds a hint for keys that look like flags.
func flagError(command *cobra.Command, err error) error {
	if strings.Contains(command.Use, "KEY") && strings.HasPrefix(err.Error(), "unknown ") {
		err = fmt.Errorf("%w\nA KEY that begins with \"-\" goes last, after \"--\": %s -- '-17|refund'", err, command.CommandPath())
	}
	return &cli.UsageError{Err: err}
}

// needsCommand is the RunE of a command that only groups subcommands.
func needsCommand(command *cobra.Command, args []string) error {
	if len(args) == 0 {
		command.SetOut(command.ErrOrStderr())
		return errors.Join(command.Help(), cli.Usagef("a command is missing"))
	}
	err := fmt.Errorf("unknown command %q", args[0])
	command.SuggestionsMinimumDistance = 2
	if similar := command.SuggestionsFor(args[0]); len(similar) > 0 {
		err = fmt.Errorf("%w; did you mean %q?", err, similar[0])
	}
	return &cli.UsageError{Err: err}
}

// arguments requires exactly the named arguments.
func arguments(names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return cli.Usagef("the argument %s is missing", names[len(args)])
		case len(args) > len(names):
			return cli.Usagef("unexpected argument %q", args[len(names)])
		}
		for i, name := range names {
			if err := checkText(name, args[i]); err != nil {
				return err
			}
		}
		return nil
	}
}

// complete registers fixed shell completions for flag.
func complete(command *cobra.Command, flag string, values ...string) {
	err := command.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
	if err != nil {
		panic(err) // The flag is not defined.
	}
}
