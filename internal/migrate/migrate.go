// Package migrate runs the migrations for both stores and the command.
//
// Each migration is one transaction that takes a lock, reads the version from inbox_schema and runs
// the next file. So any number of processes may migrate at once, also through a transaction-mode
// pooler, and can continue what another tool has begun.
package migrate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/tableversion"
	"github.com/ackafter/ackafter/migrations"
)

// Lock is the PostgreSQL advisory lock of all migrations in a database.
const Lock int64 = 0x61636b6166746572 // "ackafter"

const (
	lockPoll       = 100 * time.Millisecond
	defaultTimeout = 10 * time.Minute
)

// errLocked is retried until the context ends.
var errLocked = errors.New("another migration is running in this database")

// Database is where the tables are.
type Database struct {
	Connect func(ctx context.Context) (Conn, error)
	SQLite  bool   // false: PostgreSQL
	Schema  string // empty: search_path decides
}

// Version returns the version of the tables: zero if there are none. It takes no lock.
func (d Database) Version(ctx context.Context) (have tableversion.State, err error) {
	err = d.transact(ctx, false, func(c Conn) error {
		have, err = d.version(ctx, c)
		return err
	})
	return have, err
}

// Up runs the missing migrations and returns the version that it found. Tables that are current
// need neither the lock nor the right to create anything. Without a deadline in ctx it gives up
// after ten minutes.
func (d Database) Up(ctx context.Context) (from int, err error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultTimeout)
		defer cancel()
	}
	have, err := d.Version(ctx)
	from = have.Applied
	for err == nil && have.Applied < migrations.Version {
		err = d.transact(ctx, true, func(c Conn) error {
			if have, err = d.version(ctx, c); err != nil || have.Applied >= migrations.Version {
				return err
			}
			have.Applied++
			if err := d.createSchema(ctx, c); err != nil {
				return err
			}
			if err := d.run(ctx, c, have.Applied, "up"); err != nil {
				return err
			}
			if have.Applied == migrations.FlowVersion && !d.SQLite {
				if err := distributeLikeInbox(ctx, c, "inbox_scheduled"); err != nil {
					return err
				}
			}
			return d.record(ctx, c, have.Applied)
		})
	}
	if err != nil {
		return from, err
	}
	return from, have.Require(migrations.MinVersion)
}

// Ensure is Up for the start of a service. If the role may not run a migration, it is enough that this
// release can use the tables as they are.
func (d Database) Ensure(ctx context.Context) error {
	from, err := d.Up(ctx)
	if from >= migrations.MinVersion && sqlstate.IsDenied(err) {
		return nil
	}
	return err
}

// Down drops everything that Up creates, except the schema, in one transaction.
func (d Database) Down(ctx context.Context) error {
	return d.transact(ctx, true, func(c Conn) error {
		have, err := d.version(ctx, c)
		if err != nil {
			return err
		}
		if have.Applied > migrations.Version { // This release lacks the down files.
			return &driver.SchemaVersionError{Have: have.Applied, Need: migrations.Version}
		}
		for v := have.Applied; v > 0; v-- {
			if err := d.run(ctx, c, v, "down"); err != nil {
				return err
			}
		}
		return c.Exec(ctx, "drop table if exists "+migrations.GooseTable)
	})
}

// CountRows returns how many keys, parked messages and outbox messages Down would drop from tables of
// a version, each up to limit. Scheduled messages count as outbox messages.
func (d Database) CountRows(ctx context.Context, version, limit int) (keys, parked, outbox int64, err error) {
	tables := map[string]*int64{"inbox": &keys, "inbox_parked": &parked}
	if version >= migrations.OutboxVersion {
		tables["inbox_outbox"] = &outbox
	}
	var scheduled int64
	if version >= migrations.FlowVersion {
		tables["inbox_scheduled"] = &scheduled
	}
	err = d.transact(ctx, false, func(c Conn) error {
		for table, n := range tables {
			if err := c.Scan(ctx, fmt.Sprintf("select count(*) from (select 1 from %s limit %d) x", table, limit), n); err != nil {
				return fmt.Errorf("count the rows of %s: %w", table, err)
			}
		}
		return nil
	})
	return keys, parked, min(outbox+scheduled, int64(limit)), err
}

// transact runs do in a transaction, with the lock if exclusive is set. It polls for the lock,
// because a waiting statement would hold up "create index concurrently".
func (d Database) transact(ctx context.Context, exclusive bool, do func(Conn) error) error {
	for waited := false; ; waited = true {
		err := d.tryTransact(ctx, exclusive, do)
		locked := errors.Is(err, errLocked) || d.SQLite && err != nil && strings.Contains(err.Error(), "database is locked")
		switch {
		case err != nil && ctx.Err() != nil && (locked || waited) && !d.SQLite:
			return fmt.Errorf("%w: %w", errLocked, ctx.Err())
		case !locked:
			return err
		}
		if !retry.Sleep(ctx, lockPoll) {
			return fmt.Errorf("%w: %w", err, ctx.Err())
		}
	}
}

func (d Database) tryTransact(ctx context.Context, exclusive bool, do func(Conn) error) (err error) {
	c, err := d.Connect(ctx)
	if err != nil {
		return err
	}
	committed := false
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		c.Release(ctx, committed || c.Exec(ctx, "rollback") == nil)
	}()
	if err := d.begin(ctx, c, exclusive); err != nil {
		return err
	}
	if err := do(c); err != nil {
		return err
	}
	err = c.Exec(ctx, "commit")
	committed = err == nil
	return err
}

func (d Database) begin(ctx context.Context, c Conn, exclusive bool) error {
	switch {
	case d.SQLite && exclusive:
		return c.Exec(ctx, "begin immediate")
	case d.SQLite:
		return c.Exec(ctx, "begin")
	}
	// At a higher level, the snapshot would be older than the lock.
	begin := "begin isolation level read committed"
	if d.Schema != "" {
		begin += "; set local search_path to " + d.quotedSchema()
	}
	if err := c.Exec(ctx, begin); err != nil || !exclusive {
		return err
	}
	var taken int
	if err := c.Scan(ctx, fmt.Sprintf("select pg_try_advisory_xact_lock(%d)::int", Lock), &taken); err != nil {
		return err
	}
	if taken == 0 {
		return errLocked
	}
	return nil
}

func (d Database) quotedSchema() string { return `"` + strings.ReplaceAll(d.Schema, `"`, `""`) + `"` }

func (d Database) version(ctx context.Context, c Conn) (have tableversion.State, err error) {
	// to_regclass could answer from a cache that is older than the lock.
	exists := "select count(*) from pg_class where relname = 'inbox_schema' and pg_table_is_visible(oid)"
	if d.SQLite {
		exists = "select count(*) from sqlite_master where type = 'table' and name = 'inbox_schema'"
	}
	var n int
	if err = c.Scan(ctx, exists, &n); err == nil && n > 0 {
		err = c.Scan(ctx, tableversion.Query("inbox_schema"), &have.Breaking, &have.Applied)
	}
	if err != nil {
		return have, fmt.Errorf("read table inbox_schema: %w", err)
	}
	have.Applied = max(have.Applied, have.Breaking) // A breaking migration may have set only its own column.
	return have, nil
}

// createSchema creates Schema if the session cannot see it. "if not exists" would need the right to
// create even when the schema exists.
func (d Database) createSchema(ctx context.Context, c Conn) error {
	if d.Schema == "" {
		return nil
	}
	var n int
	err := c.Scan(ctx, "select count(current_schema())", &n)
	if err == nil && n == 0 {
		err = c.Exec(ctx, "create schema "+d.quotedSchema())
	}
	if err != nil {
		return fmt.Errorf("schema %q is missing or the user may not use it: create it: %w", d.Schema, err)
	}
	return nil
}

// run runs the file of a version; direction is "up" or "down".
func (d Database) run(ctx context.Context, c Conn, version int, direction string) error {
	files := migrations.Postgres()
	if d.SQLite {
		files = migrations.SQLite()
	}
	names, _ := fs.Glob(files, fmt.Sprintf("%04d_*.%s.sql", version, direction)) // The pattern is valid.
	if len(names) != 1 {
		return fmt.Errorf("version %d has %d %s files", version, len(names), direction)
	}
	text, err := fs.ReadFile(files, names[0])
	if err == nil {
		err = d.execScript(ctx, c, string(text))
	}
	if err != nil {
		return fmt.Errorf("run %s: %w", names[0], err)
	}
	return nil
}

func (d Database) execScript(ctx context.Context, c Conn, script string) error {
	if d.SQLite {
		return c.Exec(ctx, script)
	}
	for _, statement := range statements(script) {
		if err := c.Exec(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// record makes goose's table list the versions up to version, so that goose can continue from there.
func (d Database) record(ctx context.Context, c Conn, version int) error {
	columns := "id integer primary key generated by default as identity, version_id bigint not null, " +
		"is_applied boolean not null, tstamp timestamp not null default now()"
	if d.SQLite {
		columns = "id integer primary key autoincrement, version_id integer not null, " +
			"is_applied integer not null, tstamp timestamp default (datetime('now'))"
	}
	const table = migrations.GooseTable
	script := fmt.Sprintf("create table if not exists %[1]s (%[2]s); delete from %[1]s where version_id > %[3]d", table, columns, version)
	for v := 0; v <= version; v++ {
		script += fmt.Sprintf("; insert into %[1]s (version_id, is_applied) select %[2]d, true "+
			"where not exists (select 1 from %[1]s where version_id = %[2]d)", table, v)
	}
	if err := c.Exec(ctx, script); err != nil {
		return fmt.Errorf("write table %s: %w", table, err)
	}
	return nil
}
