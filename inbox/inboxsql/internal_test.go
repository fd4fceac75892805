package inboxsql

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

type stateError string

func (e stateError) Error() string    { return "in another language" }
func (e stateError) SQLState() string { return string(e) }

// codeError has a Code method like the errors of SQLite drivers, but is not one.
type codeError int

func (e codeError) Error() string { return "rpc" }
func (e codeError) Code() int     { return int(e) }

// storeOf returns a store without a database.
func storeOf(t *testing.T, name Dialect) *Store {
	t.Helper()
	d, err := (&Config{Dialect: name}).dialectOf(nil)
	if err != nil {
		t.Fatal(err)
	}
	return &Store{dialect: d}
}

func TestClassifyPostgreSQL(t *testing.T) {
	t.Parallel()
	s := storeOf(t, PostgreSQL)
	for state, want := range map[stateError]driver.Class{
		"40001": driver.ClassContention, "40P01": driver.ClassContention, "55P03": driver.ClassContention,
		"08006": driver.ClassUnavailable, "57P01": driver.ClassUnavailable, "57P03": driver.ClassUnavailable,
		"53300": driver.ClassUnavailable, "53100": driver.ClassUnavailable, "58030": driver.ClassUnavailable,
		"28P01": driver.ClassUnavailable, "3D000": driver.ClassUnavailable, "25006": driver.ClassUnavailable,
		"25P03": driver.ClassUnavailable, "40003": driver.ClassUnavailable,
		"23505": driver.ClassMessage, "22012": driver.ClassMessage, "42P01": driver.ClassMessage, "57014": driver.ClassMessage,
		"25P02": driver.ClassMessage, "XX000": driver.ClassMessage, "x": driver.ClassMessage,
	} {
		if got := s.Classify(fmt.Errorf("handler: %w", state)); got != want {
			t.Errorf("SQLSTATE %s: class %d, want %d", string(state), got, want)
		}
	}
}

func TestClassifyWhatTheStoreSaw(t *testing.T) {
	t.Parallel()
	lost := []error{
		sqldriver.ErrBadConn, sql.ErrConnDone, io.EOF, io.ErrUnexpectedEOF, net.ErrClosed, syscall.ECONNREFUSED,
		&net.OpError{Op: "read", Err: errors.New("x")},
	}
	for _, d := range []Dialect{SQLite, PostgreSQL} {
		s := storeOf(t, d)
		for _, err := range lost {
			if got := s.Classify(fmt.Errorf("elsewhere: %w", err)); got != driver.ClassMessage {
				t.Errorf("%v, not from this database: class %d, want ClassMessage", err, got)
			}
			if got := s.Classify(fmt.Errorf("here: %w", wrapIfConnLost(err))); got != driver.ClassUnavailable {
				t.Errorf("%v, from this database: class %d, want ClassUnavailable", err, got)
			}
		}
		for _, err := range []error{context.Canceled, fmt.Errorf("x: %w", context.DeadlineExceeded), errors.New("x"), codeError(5), sql.ErrNoRows} {
			if got := s.Classify(wrapIfConnLost(err)); got != driver.ClassMessage {
				t.Errorf("%v: class %d, want ClassMessage", err, got)
			}
		}
		for err, want := range map[error]driver.Class{
			fmt.Errorf("x: %w", inbox.ErrInFlight):      driver.ClassContention,
			fmt.Errorf("x: %w", inbox.ErrCommitUnknown): driver.ClassUnavailable,
			errTimeout: driver.ClassUnavailable,
		} {
			if got := s.Classify(err); got != want {
				t.Errorf("%v: class %d, want %d", err, got, want)
			}
		}
	}
}

// Real errors of the SQLite driver are known by their code.
func TestClassifySQLite(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "x.db")
	open := func(dsn string) *sql.DB {
		db, err := sql.Open("sqlite", dsn)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	db, other := open(SQLiteDSN(path)), open("file:"+path+"?_txlock=immediate")
	exec := func(db *sql.DB, query string) error {
		_, err := db.ExecContext(t.Context(), query)
		return err
	}
	if err := exec(db, "create table t (id integer primary key, n integer not null)"); err != nil {
		t.Fatal(err)
	}
	s, err := New(db)
	if err != nil {
		t.Fatal(err)
	}
	tx, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	busy := exec(other, "insert into t values (1, 1)")
	if err := tx.Rollback(); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		err  error
		want driver.Class
	}{
		"busy":       {busy, driver.ClassContention},
		"constraint": {exec(db, "insert into t values (1, null)"), driver.ClassMessage},
		"no table":   {exec(db, "insert into nothing values (1)"), driver.ClassMessage},
		"no file":    {exec(open("file:"+filepath.Join(path, "no", "such")), "select 1 from t"), driver.ClassUnavailable},
		"read-only":  {exec(open("file:"+path+"?mode=ro"), "insert into t values (2, 2)"), driver.ClassUnavailable},
		"full": {exec(open("file:"+path+"?_pragma=max_page_count(1)"),
			"insert into t with recursive r (i) as (select 10 union all select i + 1 from r where i < 100000) select i, i from r"), driver.ClassUnavailable},
	} {
		if c.err == nil {
			t.Errorf("%s: no error", name)
			continue
		}
		if got := s.Classify(fmt.Errorf("x: %w", c.err)); got != c.want {
			t.Errorf("%s: %v: class %d, want %d", name, c.err, got, c.want)
		}
	}
}

func TestSQLiteDSN(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		"orders.db":       "file:orders.db?",
		"a/b c.db":        "file:a/b%20c.db?",
		"/var/x.db":       "file:///var/x.db?",
		"/var/50%?#.db":   "file:///var/50%25%3F%23.db?",
		"./x.db":          "file:./x.db?",
		"/tmp/ä;b&c=d.db": "file:///tmp/%C3%A4;b&c=d.db?",
	} {
		if got := SQLiteDSN(path); !strings.HasPrefix(got, want) {
			t.Errorf("SQLiteDSN(%q) = %s, want %s...", path, got, want)
		}
	}
	for _, name := range []string{"plain.db", "with space.db", "50%25?#&=;+.db", "ä.db", ":memory:", "file:x"} {
		path := filepath.Join(t.TempDir(), name)
		db, err := sql.Open("sqlite", SQLiteDSN(path))
		if err != nil {
			t.Fatal(err)
		}
		var file, mode string
		err = db.QueryRowContext(t.Context(), "select file, journal_mode from pragma_database_list, pragma_journal_mode where name = 'main'").Scan(&file, &mode)
		if err != nil || filepath.Base(file) != name || mode != "wal" {
			t.Errorf("file %q: opened %q in mode %q, %v", name, file, mode, err)
		}
		type settings struct{ foreignKeys, synchronous, busyTimeout, fullFsync int }
		var got settings
		err = errors.Join(db.QueryRowContext(t.Context(), "pragma fullfsync").Scan(&got.fullFsync),
			db.QueryRowContext(t.Context(), "select * from pragma_foreign_keys, pragma_synchronous, pragma_busy_timeout").Scan(&got.foreignKeys, &got.synchronous, &got.busyTimeout))
		if want := (settings{foreignKeys: 1, synchronous: 2, busyTimeout: 5000, fullFsync: 1}); err != nil || got != want {
			t.Errorf("file %q: settings %+v, %v; want %+v", name, got, err, want)
		}
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	}
}

// Two batches that take the same keys take them in one order.
func TestSortedClaims(t *testing.T) {
	t.Parallel()
	var cs []driver.Claim
	for _, k := range []inbox.Key{
		{Tenant: "b", Consumer: "a", MessageKey: "a"}, {Consumer: "b", MessageKey: "a"}, {Consumer: "a", MessageKey: "é"},
		{Consumer: "a", MessageKey: "b"}, {Consumer: "a", MessageKey: "B"}, {Consumer: "a", MessageKey: "a b"},
		{Consumer: "a", MessageKey: strings.Repeat("a", 600)}, {Consumer: "B", MessageKey: "z"},
	} {
		cs = append(cs, driver.Claim{Key: k})
	}
	sorted, err := sortedClaims(cs)
	if err != nil {
		t.Fatal(err)
	}
	var got []int
	for _, c := range sorted {
		got = append(got, c.Entry)
	}
	if want := []int{7, 4, 5, 6, 3, 2, 1, 0}; !slices.Equal(got, want) {
		t.Errorf("order %v, want %v", got, want)
	}
}
