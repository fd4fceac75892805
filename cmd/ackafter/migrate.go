package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/cli/dburl"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/migrations"
)

const migrateHelp = `Create, check and drop the inbox tables.

The tables go into the schema named by --schema, or else the first schema of search_path.
A Go program can call its store's Migrate instead of "migrate up".

The migrations are plain SQL: "ackafter migrate sql" prints them for psql, sqlite3,
goose and golang-migrate. Whichever tool runs them, the table inbox_schema holds the
version, and this command continues from it. The command also records its own
migrations in the table ` + migrations.GooseTable + `, in goose's format.`

func (p *program) migrateCommand() *cobra.Command {
	migrate := &cobra.Command{
		Use:   "migrate",
		Short: "Create, check and drop the inbox tables",
		Long:  migrateHelp,
		Args:  cobra.ArbitraryArgs,
		RunE:  needsCommand,
	}
	migrate.AddCommand(p.migrateUpCommand(), p.migrateDownCommand(), p.migrateStatusCommand(), p.migrateSQLCommand(), p.migrateGrantsCommand(),
		p.migrateDistributeCommand())
	return migrate
}

func (p *program) migrateUpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "up",
		Short: "Create the tables, or upgrade them to this release's version",
		Long: `Create the tables, or upgrade them to the latest version that this release knows.

The command changes nothing if they have that version or a later one. Each migration runs
in a transaction, except on MySQL, where one that was cut off can be run again.
Concurrent runs are safe, for example one in every starting instance of
a service: they wait for each other, and each migration runs once. A missing schema
(--schema) or SQLite file is created.`,
		Example: `  ackafter migrate up --database postgres://app@db.internal/shop
  ackafter migrate up --database postgres://app@db.internal/shop --schema inbox
  ackafter migrate up --database sqlite:orders.db`,
		Args: arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			address, err := p.address()
			if err != nil {
				return err
			}
			if err := address.MakeFile(); err != nil {
				return err
			}
			return p.withAddress(command.Context(), address, func(ctx context.Context, db *database) error {
				from, err := db.migrator().Up(ctx)
				if err != nil {
					return err
				}
				return p.show(&migratedView{Database: db.Label, From: from, To: max(from, migrations.Version)})
			})
		},
	}
}

func (p *program) migrateStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the current and the required version of the tables",
		Long: `Show the version of the tables (have), and the version that this release needs and
"migrate up" installs (need).

The exit code is 0 if this release can use the tables, and 1 otherwise. With --json,
"current" reports the same. The command changes nothing.`,
		Example: `  ackafter migrate status
  ackafter migrate status --json && start-the-service`,
		Args: arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			return p.withDatabase(command.Context(), func(ctx context.Context, db *database) error {
				have, err := db.migrator().Version(ctx)
				if err != nil {
					return err
				}
				// Require returns an error if this release cannot use the tables in their version.
				unusable := have.Require()
				if have.Applied == 0 {
					unusable = inbox.ErrNoSchema
				}
				return errors.Join(p.show(&statusView{
					Database: db.Label, Have: have.Applied, Need: migrations.Version, Current: unusable == nil,
				}), unusable)
			})
		},
	}
}

func (p *program) migrateDownCommand() *cobra.Command {
	var yes bool
	down := &cobra.Command{
		Use:   "down",
		Short: "Drop the tables, with every stored key and message",
		Long: `Drop the inbox tables, with every stored key, parked message, unpublished outbox
message and notice of an unfinished call.

Afterwards every message counts as new, so a duplicate runs again. Stop the consumers
first. The command shows the row counts and asks for confirmation, unless --yes is set.
It does not remove the schema or the SQLite file. It drops nothing if one of the tables
was not created by ackafter.`,
		Example: `  ackafter migrate down
  ackafter migrate down --yes`,
		Args: arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			return p.migrateDown(command.Context(), yes)
		},
	}
	down.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return down
}

// migrateDown counts the rows, asks for confirmation unless yes is set, and drops the tables.
func (p *program) migrateDown(ctx context.Context, yes bool) error {
	address, err := p.address()
	if err != nil {
		return err
	}
	dropped := &droppedView{}
	err = p.withAddress(ctx, address, func(ctx context.Context, db *database) (err error) {
		dropped.Database = db.Label
		have, err := db.migrator().Version(ctx)
		if err != nil {
			return err
		}
		dropped.From = have.Applied
		if dropped.From > migrations.Version {
			// This release does not have the down migrations of a newer one.
			return &driver.SchemaVersionError{Have: dropped.From, Need: migrations.Version}
		}
		// CheckDown fails if one of the tables was not created by ackafter.
		if err := db.migrator().CheckDown(ctx, have.Applied); err != nil || have.Applied == 0 {
			return err
		}
		rows, err := db.migrator().CountRows(ctx, have.Applied, countLimit)
		dropped.Keys = rows.Keys
		dropped.Parked = rows.Parked
		dropped.Outbox = rows.Outbox
		dropped.Notices = rows.Notices
		return err
	})
	if err != nil {
		return err
	}
	if dropped.From == 0 {
		return p.show(dropped)
	}
	// The prompt is not limited by --timeout and holds no connection.
	if !yes {
		if err := p.confirm(ctx, dropped.question()); err != nil {
			return err
		}
	}
	return p.withAddress(ctx, address, func(ctx context.Context, db *database) error {
		if err := db.migrator().Down(ctx); err != nil {
			return err
		}
		return p.show(dropped)
	})
}

// confirm writes question to standard error and returns nil if the user types "yes".
func (p *program) confirm(ctx context.Context, question string) error {
	_, _ = fmt.Fprintf(p.Stderr, "%s\nType \"yes\" to continue: ", question)
	answers := make(chan string, 1)
	// Nothing can interrupt a read from a terminal. After a signal the goroutine
	// ends with the process.
	go func() {
		line, _ := bufio.NewReader(p.Stdin).ReadString('\n')
		answers <- strings.TrimSpace(line)
	}()
	select {
	case <-ctx.Done():
		_, _ = fmt.Fprintln(p.Stderr)
		return errors.New("interrupted; nothing was changed")
	case answer := <-answers:
		if answer == "" {
			_, _ = fmt.Fprintln(p.Stderr)
		}
		if answer != "yes" {
			return errors.New(`not confirmed; nothing was changed (in scripts, pass --yes)`)
		}
		return nil
	}
}

// migratedView is what "migrate up" shows. The views in this file implement view (see program.go): text writes the
// output for people, and data returns the value for --json.
type migratedView struct {
	Database string `json:"database"`
	From     int    `json:"from"`
	To       int    `json:"to"`
}

func (v *migratedView) data() any { return v }

func (v *migratedView) text(w io.Writer) {
	if v.From == v.To {
		_, _ = fmt.Fprintf(w, "%s: the inbox tables are already at version %d\n", v.Database, v.To)
		return
	}
	_, _ = fmt.Fprintf(w, "%s: inbox tables migrated from version %d to %d\n", v.Database, v.From, v.To)
}

// statusView is what "migrate status" shows.
type statusView struct {
	Database string `json:"database"`
	Have     int    `json:"have"`
	Need     int    `json:"need"`
	Current  bool   `json:"current"`
}

func (v *statusView) data() any { return v }

func (v *statusView) text(w io.Writer) {
	t := newTable(w)
	t.row("database", v.Database)
	have := fmt.Sprint(v.Have)
	if v.Have == 0 {
		have = "none, there are no tables"
	}
	t.row("have version", have)
	t.row("need version", fmt.Sprint(v.Need))
	t.flush()
}

// droppedView is what "migrate down" shows. From is the version that the tables had, or zero if there were none.
// Notices counts the records of pipeline calls that an operator has yet to check.
type droppedView struct {
	Database string `json:"database"`
	From     int    `json:"from"`
	Keys     int64  `json:"keys"`
	Parked   int64  `json:"parked"`
	Outbox   int64  `json:"outbox"`
	Notices  int64  `json:"notices,omitempty"`
}

func (v *droppedView) data() any { return v }

func (v *droppedView) contents() string {
	parts := []string{counted(v.Keys, "stored key"), counted(v.Parked, "parked message")}
	if v.Outbox > 0 {
		parts = append(parts, counted(v.Outbox, "unpublished outbox message"))
	}
	if v.Notices > 0 {
		parts = append(parts, counted(v.Notices, "undismissed notice"))
	}
	last := len(parts) - 1
	return strings.Join(parts[:last], ", ") + " and " + parts[last]
}

func (v *droppedView) question() string {
	return fmt.Sprintf("This drops the inbox tables of %s: %s.\n"+
		"Afterwards every message counts as new, so a duplicate runs again.", v.Database, v.contents())
}

func (v *droppedView) text(w io.Writer) {
	if v.From == 0 {
		_, _ = fmt.Fprintf(w, "%s: there are no inbox tables\n", v.Database)
		return
	}
	_, _ = fmt.Fprintf(w, "%s: dropped the inbox tables with %s\n", v.Database, v.contents())
}

// countLimit caps the row counts of a large inbox.
const countLimit = operations.MaxCount

// counted formats a count like display.Plural. It adds "at least" if the count has reached countLimit, where counting
// stops.
func counted(n int64, thing string) string {
	if n >= countLimit {
		return "at least " + display.Plural(n, thing)
	}
	return display.Plural(n, thing)
}

const grantsHelp = `Print the GRANT statements for a role. Run them as the owner of the tables, after each
"migrate up". The command does not connect to the database.

By default they are for a service with consumers, webhooks, pipelines or idempotent endpoints.
Such a service does not start without them. --outbox adds what it needs to add, schedule and
relay outbox messages.

--read-only is for a dashboard or a command that only inspects. --operator is for one that
also makes changes, such as retrying, pausing or erasing. It includes all other privileges.

On PostgreSQL, --schema adds the usage of that schema. Without it, the statements name no schema.
On MySQL and MariaDB, ROLE is a role, a user or USER@HOST. The statements name the database of
the URL, if there is one. SQLite has no privileges.`

type grantsFlags struct {
	dialect                    string
	outbox, operator, readOnly bool
}

func (p *program) migrateGrantsCommand() *cobra.Command {
	var f grantsFlags
	command := &cobra.Command{
		Use:   "grants ROLE",
		Short: "Print the GRANT statements for a service or an operator",
		Long:  grantsHelp,
		Example: `  ackafter migrate grants app --outbox | psql -1 -v ON_ERROR_STOP=1 "$DATABASE"
  ackafter migrate grants support --read-only --dialect postgres --schema inbox
  ackafter migrate grants 'oncall@%' --operator --dialect mysql`,
		Args: arguments("ROLE"),
		RunE: func(_ *cobra.Command, args []string) error { return p.printGrants(args[0], f) },
	}
	flags := command.Flags()
	flags.StringVar(&f.dialect, "dialect", "", "`postgres` or mysql (default: from the database URL)")
	flags.BoolVar(&f.outbox, "outbox", false, "for a service that also has an outbox")
	flags.BoolVar(&f.operator, "operator", false, "for an operator who inspects and makes changes")
	flags.BoolVar(&f.readOnly, "read-only", false, "for an operator who only inspects")
	complete(command, "dialect", "postgres", "mysql")
	return command
}

// uses returns the kinds of access that the flags ask to grant.
func (f grantsFlags) uses() tables.Use {
	switch {
	case f.readOnly:
		return tables.Inspect
	case f.operator:
		return tables.Operator
	case f.outbox:
		return tables.Service | tables.Outbox | tables.Cron
	}
	return tables.Service
}

func (p *program) printGrants(role string, f grantsFlags) error {
	d, err := p.dialectOf(f.dialect)
	switch {
	case err != nil:
		return err
	case role == "":
		return cli.Usagef("ROLE must not be empty")
	case f.readOnly && (f.operator || f.outbox):
		return cli.Usagef("--read-only cannot be used with --operator or --outbox: it covers all tables, and allows no change")
	case d == dburl.SQLite:
		return errors.New("SQLite has no roles or privileges")
	}
	var v grantsView
	if d == dburl.MySQL {
		var name string
		if address, err := p.address(); err == nil && address.MySQL != nil {
			name = address.MySQL.DBName
		}
		v.Statements = tables.MySQLStatements(role, tables.Grants(f.uses(), name))
		// A role that claims keys must also be allowed to call the stored procedure that does so on MySQL.
		if f.uses()&tables.Claim != 0 {
			v.Statements = append(v.Statements, tables.MySQLExecute(role, name))
		}
		return p.show(v)
	}
	if p.schema != "" {
		v.Statements = []string{tables.PostgresUsage(role, p.schema)}
	}
	v.Statements = append(v.Statements, tables.PostgresStatements(role, tables.Grants(f.uses(), p.schema))...)
	return p.show(v)
}

// grantsView is what "migrate grants" shows.
type grantsView struct {
	Statements []string `json:"statements"`
}

func (v grantsView) data() any { return v }

func (v grantsView) text(w io.Writer) { _, _ = fmt.Fprintln(w, strings.Join(v.Statements, "\n")) }

// withGrants adds the missing GRANT statements to an error that a missing privilege may have caused. If the role may not
// change parked messages and cannot read every table, it suggests only the grants for reading, so that the advice keeps a
// read-only role read-only.
func (p *program) withGrants(ctx context.Context, db *database, err error) error {
	if !sqlstate.IsDenied(err) && !errors.Is(err, inbox.ErrNoSchema) || errors.Is(err, inbox.ErrPrivilege) {
		return err
	}
	// missing returns the privileges that the role lacks for these kinds of access, or nil.
	missing := func(uses tables.Use) *driver.PrivilegeError {
		denied, _ := errors.AsType[*driver.PrivilegeError](p.WithTimeout(ctx, func(ctx context.Context) error { return db.store.CheckAccess(ctx, uses) }))
		return denied
	}
	toChange := missing(tables.Operator)
	if toChange == nil {
		return err
	}
	if mayWrite := toChange.Missing["inbox_parked"]&tables.Update == 0; !mayWrite {
		toChange = cmp.Or(missing(tables.Inspect), toChange)
	}
	return fmt.Errorf("%w\n%w", err, toChange)
}

const distributeHelp = `Shard the tables of keys, steps, crash counts, replays and outbox messages by tenant across
the workers of a Citus cluster, with their rows. The other tables stay on the coordinator.
Run it on the coordinator, as the owner of the tables, after "migrate up".

With --colocate-with, a tenant's keys are on the same worker as its rows in that table, so a
message commits on one worker. The table must be distributed by a column of type text.
Without the flag, the tables join those of the inbox that are already distributed, or else
Citus's default group for text.

Stop the consumers first. The command is one transaction, and reads and writes of the tables
wait while it copies the rows. Afterwards restart every process that uses the inbox, also
dashboards and relays: each finds out only once whether the tables are distributed.

The command can be repeated. It changes only what differs, and moves the tables if
--colocate-with names a table of another group. The copy has no time limit unless you pass
--timeout. See docs/scaling.md.`

func (p *program) migrateDistributeCommand() *cobra.Command {
	var with string
	command := &cobra.Command{
		Use:   "distribute",
		Short: "Shard the tables by tenant on Citus",
		Long:  distributeHelp,
		Example: `  ackafter migrate distribute --colocate-with orders
  ackafter migrate distribute --schema inbox --colocate-with shop.orders --timeout 2h`,
		Args: arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			open := p.withUnlimitedDatabase
			if command.Flags().Changed("timeout") {
				open = p.withDatabase
			}
			return open(command.Context(), func(ctx context.Context, db *database) error { return p.distribute(ctx, db, with) })
		},
	}
	command.Flags().StringVar(&with, "colocate-with", "", "your distributed `table`, named as in SQL (default: none)")
	return command
}

// withUnlimitedDatabase opens the database and calls do. --timeout limits only the opening, not do.
func (p *program) withUnlimitedDatabase(ctx context.Context, do func(context.Context, *database) error) error {
	address, err := p.address()
	if err != nil {
		return err
	}
	db, err := p.Timed(ctx, func(ctx context.Context) (*database, error) { return p.openDatabase(ctx, address) })
	if err != nil {
		return err
	}
	defer db.close()
	if err = do(ctx, db); err != nil && ctx.Err() != nil {
		return fmt.Errorf("interrupted: %w", err)
	}
	return err
}

func (p *program) distribute(ctx context.Context, db *database, with string) error {
	changed, err := db.migrator().Distribute(ctx, with)
	if err != nil {
		return err
	}
	return p.show(&distributedView{Database: db.Label, ColocateWith: with, Changed: append([]string{}, changed...)})
}

// distributedView is what "migrate distribute" shows.
type distributedView struct {
	Database     string   `json:"database"`
	ColocateWith string   `json:"colocate_with"`
	Changed      []string `json:"changed"`
}

func (v *distributedView) data() any { return v }

func (v *distributedView) text(w io.Writer) {
	how := "distributed by tenant"
	if v.ColocateWith != "" {
		how += " and colocated with " + display.Printable(v.ColocateWith)
	}
	if len(v.Changed) == 0 {
		_, _ = fmt.Fprintf(w, "%s: the inbox is already %s\n", v.Database, how)
		return
	}
	_, _ = fmt.Fprintf(w, "%s: the inbox is now %s\nChanged tables: %s\nRestart every process that uses the inbox.\n",
		v.Database, how, strings.Join(v.Changed, ", "))
}
