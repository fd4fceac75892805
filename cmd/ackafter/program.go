package main

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/cli/dburl"
	"github.com/ackafter/ackafter/internal/text/display"
)

// program is one invocation of the command: its standard streams and global flags.
type program struct {
	cli.Process

	// atTerminal is true if a person can see a question and answer it.
	atTerminal bool

	// now overrides the database's clock, for tests.
	now func() time.Time

	// wrapStore replaces the SQLite store, for tests.
	wrapStore func(*inboxsql.Store) inbox.Store[*sql.Tx]

	databaseURL     string
	schema          string
	json            bool
	user            string
	note            string // see addNoteFlags
	actionRetention time.Duration

	// consumer is the value of a --consumer that selects rows. If the database does not know it, unknownConsumer
	// replaces the command's text and its result. Scripts still get their JSON.
	consumer        string
	unknownConsumer error
	// warnings follow the text output. Standard error is kept for audit lines.
	warnings []string
}

func newProgram(stdin io.Reader, stdout, stderr io.Writer) *program {
	p := &program{Process: cli.Process{Stdin: stdin, Stdout: stdout, Stderr: stderr, Getenv: os.Getenv, Clock: time.Now, Wait: cli.Sleep}}
	p.atTerminal = isTerminal(stdin) && isTerminal(stderr)
	return p
}

// run runs the command line with args (without the program's name) and returns
// its exit code. It ends early when ctx does.
func (p *program) run(ctx context.Context, args []string) int {
	root := p.rootCommand() //nolint:contextcheck // Cobra hands the context to the commands.
	root.SetArgs(args)
	root.SetIn(p.Stdin)
	root.SetOut(p.Stdout)
	root.SetErr(p.Stderr)
	command, err := root.ExecuteContextC(ctx)
	if p.unknownConsumer != nil && (err == nil || exitCode(err) == exitNotFound) {
		err = p.unknownConsumer
	}
	if err == nil {
		return exitOK
	}
	path := root.Name()
	if command != nil {
		path = command.CommandPath()
	}
	printError(p.Stderr, path, err)
	return exitCode(err)
}

// view is a command's output, as text or JSON.
type view interface {
	// text writes the human-readable form.
	text(w io.Writer)
	// data returns the value to encode for --json.
	data() any
}

// show writes v to standard output in a single write.
func (p *program) show(v view) error {
	var b bytes.Buffer
	if p.json {
		if err := cli.NewJSONEncoder(&b).Encode(v.data()); err != nil {
			return fmt.Errorf("encode the output: %w", err)
		}
		b = *bytes.NewBuffer(display.PrettyJSON(b.Bytes()))
	} else if p.unknownConsumer == nil {
		v.text(&b)
		for _, warning := range p.warnings {
			b.WriteString(display.Printable(warning) + "\n")
		}
	}
	if _, err := p.Stdout.Write(b.Bytes()); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

// withDatabase opens the database and calls do. --timeout limits both together.
func (p *program) withDatabase(ctx context.Context, do func(context.Context, *database) error) error {
	address, err := p.address()
	if err != nil {
		return err
	}
	return p.withAddress(ctx, address, do)
}

// withAddress is withDatabase for an address that is already parsed.
func (p *program) withAddress(ctx context.Context, address *dburl.Address, do func(context.Context, *database) error) error {
	return p.WithTimeout(ctx, func(ctx context.Context) error {
		db, err := p.openDatabase(ctx, address)
		if err != nil {
			return err
		}
		defer db.close()
		return do(ctx, db)
	})
}

// withInbox is withDatabase for commands that need usable tables. do gets the database's time.
func (p *program) withInbox(ctx context.Context, do func(context.Context, *database, time.Time) error) error {
	return p.withDatabase(ctx, func(ctx context.Context, db *database) error {
		now, err := p.checkInbox(ctx, db)
		if err != nil {
			return err
		}
		return p.withGrants(ctx, db, do(ctx, db, now))
	})
}

// withOpenInbox is withInbox for commands that may run long. --timeout limits only opening the
// database, so do must limit each of its calls.
func (p *program) withOpenInbox(ctx context.Context, do func(context.Context, *database, time.Time) error) error {
	address, err := p.address()
	if err != nil {
		return err
	}
	var (
		db  *database
		now time.Time
	)
	err = p.WithTimeout(ctx, func(ctx context.Context) (err error) {
		if db, err = p.openDatabase(ctx, address); err == nil {
			now, err = p.checkInbox(ctx, db)
		}
		return err
	})
	if db != nil {
		defer db.close()
	}
	if err != nil {
		return err
	}
	return p.withGrants(ctx, db, do(ctx, db, now))
}

// checkInbox checks the tables and --consumer, and returns the database's time.
func (p *program) checkInbox(ctx context.Context, db *database) (time.Time, error) {
	now, err := db.checkedNow(ctx)
	if err != nil || p.consumer == "" {
		return now, p.withGrants(ctx, db, err)
	}
	err = db.admin.CheckConsumer(ctx, p.consumer)
	if errors.Is(err, inbox.ErrNotFound) {
		p.unknownConsumer = cli.NotFound(err.Error())
		err = nil
	}
	return now, p.withGrants(ctx, db, err)
}

// address parses --database and --schema.
func (p *program) address() (*dburl.Address, error) {
	url := cmp.Or(p.databaseURL, p.Getenv(environmentURL))
	if url == "" {
		return nil, cli.Usagef("no database: pass --database URL or set %s", environmentURL)
	}
	return dburl.Parse(url, p.schema)
}
