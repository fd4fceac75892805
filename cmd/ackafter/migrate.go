package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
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
			// This release lacks the down files of a newer one.
			return &driver.SchemaVersionError{Have: dropped.From, Need: migrations.Version}
		}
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

// migratedView is what "migrate up" shows.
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

// droppedView is what "migrate down" shows.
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

// counted is display.Plural for a count that stops at countLimit.
func counted(n int64, thing string) string {
	if n >= countLimit {
		return "at least " + display.Plural(n, thing)
	}
	return display.Plural(n, thing)
}
