package inboxsql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// SQLiteDSN returns the data source name of a database file for the driver modernc.org/sqlite:
//
//	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN("orders.db"))
//
// path may be relative or absolute, and may contain any character. A missing file is created.
// The name includes these settings:
//
//   - synchronous=FULL, so that a commit is on disk when it returns
//   - fullfsync, because fsync on macOS leaves the commit in the drive's cache; other systems ignore it
//   - foreign keys, for the guard row
//   - write-ahead logging, so that readers do not wait for the writer
//   - a busy_timeout of 5 s
//   - _txlock=immediate, so that a transaction cannot fail halfway for lack of the write lock
//   - SQLite's own format for times
func SQLiteDSN(path string) string {
	const settings = "_pragma=busy_timeout(5000)&_pragma=foreign_keys(1)&_pragma=journal_mode(WAL)" +
		"&_pragma=synchronous(FULL)&_pragma=fullfsync(1)&_txlock=immediate&_time_format=sqlite"
	slashed := filepath.ToSlash(path)
	if filepath.VolumeName(path) != "" {
		slashed = "/" + slashed // file:///C:/...
	}
	escaped := (&url.URL{Path: slashed}).EscapedPath()
	if strings.HasPrefix(escaped, "/") {
		escaped = "//" + escaped
	}
	return "file:" + escaped + "?" + settings
}

// sqlite is the dialect of SQLite. SQLite has one writer, so no other transaction changes anything
// while a session is open.
type sqlite struct{ *sqlstore.Dialect }

// minSQLiteVersion is the first version with unixepoch('subsec').
const minSQLiteVersion = 3*1_000_000 + 42*1_000

// settings are those of one connection.
type settings struct {
	foreignKeys, synchronous int
	busyTimeout              int
}

// readSettings uses plain pragmas. A query of their table-valued forms would take a tenth of a small
// batch's time.
func readSettings(ctx context.Context, q querier) (s settings, err error) {
	for pragma, value := range map[string]*int{
		"pragma foreign_keys": &s.foreignKeys, "pragma synchronous": &s.synchronous, "pragma busy_timeout": &s.busyTimeout,
	} {
		if err := q.QueryRowContext(ctx, pragma).Scan(value); err != nil {
			return settings{}, err
		}
	}
	return s, nil
}

// validate returns an error if the settings are unsafe.
func (s settings) validate() error {
	const full = 2
	switch {
	case s.foreignKeys != 1:
		return errors.New("foreign_keys is off on a connection, but the inbox's guard is a foreign key: " +
			"open the database with inboxsql.SQLiteDSN or _pragma=foreign_keys(1)")
	case s.synchronous < full:
		return fmt.Errorf("synchronous is %d on a connection, so that a commit may be lost after it was acknowledged: "+
			"open the database with inboxsql.SQLiteDSN or _pragma=synchronous(FULL)", s.synchronous)
	}
	return nil
}

func (d sqlite) check(ctx context.Context, q querier) error {
	var version, mode, file string
	err := q.QueryRowContext(ctx, `select sqlite_version(), journal_mode, coalesce(file, '')
		from pragma_journal_mode, pragma_database_list where name = 'main'`).Scan(&version, &mode, &file)
	if err != nil {
		return err
	}
	var major, minor, patch int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return fmt.Errorf("sqlite_version is %q: %w", version, err)
	}
	switch {
	case major*1_000_000+minor*1_000 < minSQLiteVersion:
		return fmt.Errorf("SQLite %s is too old, 3.42 is needed", version)
	case file == "":
		return errors.New("the database is in memory, where nothing is durable and every connection has its own: use a file")
	case mode == "off" || mode == "memory":
		return fmt.Errorf("journal_mode is %s, so that a crash may destroy the database: use WAL", mode)
	}
	s, err := readSettings(ctx, q)
	if err != nil {
		return err
	}
	if err := s.validate(); err != nil {
		return err
	}
	return d.explain(ctx, q, errNoTable)
}

// errNoTable stands for "no such table", which has no result code of its own.
var errNoTable = errors.New("no such table")

func (sqlite) explain(ctx context.Context, q querier, err error) error {
	const generic = 1
	code, ok := sqliteCode(err)
	asked := err == errNoTable //nolint:errorlint // It is never wrapped.
	if !asked && (!ok || code != generic) {
		return err
	}
	var n int
	const tables = 8
	scanErr := q.QueryRowContext(ctx, `select count(*) from sqlite_master where type = 'table' and name in
		('inbox', 'inbox_parked', 'inbox_consumers', 'inbox_horizons', 'inbox_steps',
		'inbox_guard', 'inbox_guard_target', 'inbox_schema')`).Scan(&n)
	switch {
	case scanErr != nil && asked:
		return scanErr
	case scanErr != nil || n == tables:
		if asked {
			return nil
		}
		return err
	case asked:
		return driver.ErrNoSchema
	}
	return fmt.Errorf("%w: %w", driver.ErrNoSchema, err)
}

func (d sqlite) open(ctx context.Context, s *session, o driver.BeginOptions) error {
	have, err := readSettings(ctx, s.own)
	if err != nil {
		return err
	}
	if err := have.validate(); err != nil {
		return err
	}
	if err := s.exec(ctx, fmt.Sprintf("pragma busy_timeout = %d", max(o.LockTimeout.Milliseconds(), 1))); err != nil {
		return err
	}
	err = s.exec(ctx, "begin immediate")
	s.open = err == nil
	if err != nil {
		// An interrupted BEGIN may have succeeded. Without a transaction, ROLLBACK fails harmlessly.
		_ = s.exec(context.WithoutCancel(ctx), "rollback")
	}
	if back := s.exec(context.WithoutCancel(ctx), fmt.Sprintf("pragma busy_timeout = %d", have.busyTimeout)); back != nil {
		err = errors.Join(err, back)
	}
	if err != nil {
		return err
	}
	if err := s.exec(ctx, "insert into inbox_guard (id) values (1)"); err != nil {
		return d.explain(ctx, s.own, err)
	}
	return nil
}

func (sqlite) endClaim(context.Context, querier) error { return nil }

func (sqlite) limitWaits(context.Context, *session, driver.BeginOptions) error { return nil }

// commit ignores the end of ctx. It never waits for another transaction, and an interrupted COMMIT
// would have an unknown outcome.
func (sqlite) commit(ctx context.Context, s *session) error {
	ctx = context.WithoutCancel(ctx)
	switch n, err := affected(s.own.ExecContext(ctx, "delete from inbox_guard where id = 1")); {
	case err != nil:
		return fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	case n != 1:
		return fmt.Errorf("%w: the guard row is gone: %w", driver.ErrNotCommitted, driver.ErrTxEnded)
	}
	s.autoRollback = false // The code below handles a failed COMMIT itself.
	err := s.exec(ctx, "commit")
	if err == nil {
		s.open = false
		return nil
	}
	rolledBack := s.exec(ctx, "rollback") == nil
	s.open = false
	const ioError = 10
	// After an I/O error, the commit may be in the log although it is not visible. Recovery from a
	// crash could still apply it.
	if code, ok := sqliteCode(err); rolledBack && ok && code&0xff != ioError {
		return fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	}
	return fmt.Errorf("%w: %w", driver.ErrCommitUnknown, err)
}

// each runs one statement for every claim. SQLite has no round trips to save, and for a list of
// keys it would scan the table if ANALYZE last saw only a few rows.
func (d sqlite) each(ctx context.Context, q querier, query string, cs []claim, args func(i int, c *claim) []any) (changed []bool, err error) {
	if len(cs) == 0 {
		return nil, nil
	}
	st, err := q.PrepareContext(ctx, d.Expand(query))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	changed = make([]bool, len(cs))
	for i := range cs {
		n, err := affected(st.ExecContext(ctx, args(i, &cs[i])...))
		if err != nil {
			return nil, err
		}
		changed[i] = n > 0
	}
	return changed, nil
}

// eachRow runs a query for at most one row for every claim.
func (d sqlite) eachRow(ctx context.Context, q querier, query string, cs []claim, args func(c *claim) []any, scan func(i int, row *sql.Row) error) (err error) {
	if len(cs) == 0 {
		return nil
	}
	st, err := q.PrepareContext(ctx, d.Expand(query))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	for i := range cs {
		err := scan(i, st.QueryRowContext(ctx, args(&cs[i])...))
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return err
		}
	}
	return nil
}

func keyArgs(c *claim) []any { return c.key.Args() }

// fingerprintArgs are the unique key of a parked row.
func fingerprintArgs(c *claim) []any {
	return c.key.Args(sqlstore.NotNull(c.Fingerprint))
}

func (d sqlite) take(ctx context.Context, q querier, cs []claim) ([]bool, error) {
	return d.each(ctx, q, sqlstore.InsertClaim, cs, func(_ int, c *claim) []any { return sqlstore.ClaimArgs(&c.Claim, c.Retention) })
}

func (d sqlite) read(ctx context.Context, q querier, cs []claim) ([]*sqlstore.Row, error) {
	rows := make([]*sqlstore.Row, len(cs))
	err := d.eachRow(ctx, q, sqlstore.SelectRow, cs, keyArgs, func(i int, row *sql.Row) error {
		stored := new(sqlstore.Row)
		if err := row.Scan(stored.Dest()...); err != nil {
			return err
		}
		stored.MessageKey, rows[i] = cs[i].MessageKey, stored
		return nil
	})
	return rows, err
}

func (d sqlite) drop(ctx context.Context, q querier, cs []claim) error {
	_, err := d.each(ctx, q, `delete from inbox where tenant = $1 and consumer = $2 and message_key = $3`,
		cs, func(_ int, c *claim) []any { return keyArgs(c) })
	return err
}

func (d sqlite) save(ctx context.Context, q querier, cs []claim, results [][]byte) error {
	_, err := d.each(ctx, q, `update inbox set result = $4 where tenant = $1 and consumer = $2 and message_key = $3`,
		cs, func(i int, c *claim) []any { return c.key.Args(bytesOrNull(results[i])) })
	return err
}

// Primary result codes.
const (
	sqliteBusy     = 5
	sqliteLocked   = 6
	sqliteNoMem    = 7
	sqliteReadOnly = 8
	sqliteIOErr    = 10
	sqliteCorrupt  = 11
	sqliteFull     = 13
	sqliteCantOpen = 14
	sqliteProtocol = 15
	sqliteNotADB   = 26
)

func (sqlite) lockTimedOut(err error) bool {
	code, ok := sqliteCode(err)
	return ok && (code&0xff == sqliteBusy || code&0xff == sqliteLocked)
}

func (sqlite) classify(err error) driver.Class {
	code, ok := sqliteCode(err)
	if !ok {
		return driver.ClassMessage
	}
	switch code & 0xff {
	case sqliteBusy, sqliteLocked:
		return driver.ClassContention
	case sqliteNoMem, sqliteReadOnly, sqliteIOErr, sqliteCorrupt, sqliteFull, sqliteCantOpen, sqliteProtocol, sqliteNotADB:
		return driver.ClassUnavailable
	}
	return driver.ClassMessage
}
