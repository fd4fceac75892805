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
	"github.com/ackafter/ackafter/internal/text/display"
)

// program is one invocation of the command: its standard streams and global flags.
type program struct {
	stdin  io.Reader
	stdout io.Writer
	stderr io.Writer
	getenv func(string) string

	// atTerminal is true if a person can see a question and answer it.
	atTerminal bool

	// now overrides the database's clock, for tests.
	now func() time.Time

	// clock and wait are time.Now and sleep, except in tests.
	clock func() time.Time
	wait  func(ctx context.Context, d time.Duration) error

	// noProgress turns progress lines off, for tests.
	noProgress bool

	// wrapStore replaces the SQLite store, for tests.
	wrapStore func(*inboxsql.Store) purgingStore[*sql.Tx]

	databaseURL     string
	schema          string
	json            bool
	timeout         time.Duration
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
	p := &program{stdin: stdin, stdout: stdout, stderr: stderr, getenv: os.Getenv, clock: time.Now, wait: sleep}
	p.atTerminal = isTerminal(stdin) && isTerminal(stderr)
	return p
}

// run runs the command line with args (without the program's name) and returns
// its exit code. It ends early when ctx does.
func (p *program) run(ctx context.Context, args []string) int {
	root := p.rootCommand() //nolint:contextcheck // Cobra hands the context to the commands.
	root.SetArgs(args)
	root.SetIn(p.stdin)
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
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
	printError(p.stderr, path, err)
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
		if err := newJSONEncoder(&b).Encode(v.data()); err != nil {
			return fmt.Errorf("encode the output: %w", err)
		}
		b = *bytes.NewBuffer(display.PrettyJSON(b.Bytes()))
	} else if p.unknownConsumer == nil {
		v.text(&b)
		for _, warning := range p.warnings {
			b.WriteString(display.Printable(warning) + "\n")
		}
	}
	if _, err := p.stdout.Write(b.Bytes()); err != nil {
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
func (p *program) withAddress(ctx context.Context, address *address, do func(context.Context, *database) error) error {
	return p.withTimeout(ctx, func(ctx context.Context) error {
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
		return do(ctx, db, now)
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
	err = p.withTimeout(ctx, func(ctx context.Context) (err error) {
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
	return do(ctx, db, now)
}

// checkInbox checks the tables and --consumer, and returns the database's time.
func (p *program) checkInbox(ctx context.Context, db *database) (time.Time, error) {
	now, err := db.checkedNow(ctx)
	if err != nil || p.consumer == "" {
		return now, err
	}
	err = db.admin.CheckConsumer(ctx, p.consumer)
	if errors.Is(err, inbox.ErrNotFound) {
		p.unknownConsumer = &notFoundError{err.Error()}
		err = nil
	}
	return now, err
}

// withTimeout calls do with a context that ends after --timeout. If the timeout or a signal made do fail,
// the error starts with that cause.
func (p *program) withTimeout(ctx context.Context, do func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	err := do(limited)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("interrupted: %w", err)
	case limited.Err() != nil:
		return fmt.Errorf("timed out after %v (--timeout): %w", p.timeout, err)
	}
	return err
}

// timed is withTimeout for a function that returns a value.
func timed[T any](ctx context.Context, p *program, do func(context.Context) (T, error)) (result T, err error) {
	err = p.withTimeout(ctx, func(ctx context.Context) (err error) {
		result, err = do(ctx)
		return err
	})
	return result, err
}

// address parses --database and --schema.
func (p *program) address() (*address, error) {
	url := cmp.Or(p.databaseURL, p.getenv(environmentURL))
	if url == "" {
		return nil, usagef("no database: pass --database URL or set %s", environmentURL)
	}
	return parseAddress(url, p.schema)
}
