package inboxsql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver/drivertest"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/migrations"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(4)
	if os.Getenv(crashEnv) != "" {
		crashChild()
		return
	}
	testenv.RunWithoutLeaks(m)
}

func TestSQLite(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	drivertest.RunStore(t, drivertest.StoreHarness[*sql.Tx]{
		Open: func(tb testing.TB, isolation string) *drivertest.StoreFixture[*sql.Tx] {
			return openSQLite(tb, isolation)
		},
		OneWriter:      true,
		AbortsOnError:  true, // The store sees to it that a failed statement counts.
		NamesStatement: true,
		DeadTx:         true,
	})
}

func TestPostgreSQL(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	url := pgtest.URL(t, pgtest.Postgres)
	isolations := []string{"read committed"}
	if testenv.Full() {
		isolations = append(isolations, "repeatable read", "serializable")
	}
	runOnPostgres(t, url, pgx.QueryExecModeCacheStatement, isolations...)
}

func TestCitus(t *testing.T) {
	t.Parallel()
	runOnPostgres(t, pgtest.URL(t, pgtest.Citus), pgx.QueryExecModeCacheStatement, "read committed", "repeatable read")
}

// Poolers in transaction mode know no prepared statements.
func TestPostgreSQLWithoutPreparedStatements(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	url := pgtest.URL(t, pgtest.Postgres)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			runOnPostgres(t, url, mode)
		})
	}
}

func runOnPostgres(t *testing.T, url string, mode pgx.QueryExecMode, isolations ...string) {
	t.Helper()
	schemas := pgtest.NewSchemas(t, url)
	drivertest.RunStore(t, drivertest.StoreHarness[*sql.Tx]{
		Open: func(tb testing.TB, isolation string) *drivertest.StoreFixture[*sql.Tx] {
			return openPostgresIn(tb, schemas.Take(tb), isolation, mode).StoreFixture
		},
		Isolations:     isolations,
		AbortsOnError:  true,
		PostgreSQL:     true,
		NamesStatement: true,
		DeadTx:         true,
	})
}

// migration is the SQL that makes the tables.
func migration(tb testing.TB, files fs.FS) string {
	tb.Helper()
	script, err := migrations.Script(files)
	if err != nil {
		tb.Fatal(err)
	}
	return script
}

// emptyTables is the content of a migrated SQLite file. A copy costs far less than the migrations.
var emptyTables struct {
	sync.Mutex
	file []byte
}

// newSQLite returns a migrated database file and its path.
func newSQLite(tb testing.TB) (*sql.DB, string) {
	tb.Helper()
	path := filepath.Join(tb.TempDir(), "inbox.db")
	emptyTables.Lock()
	defer emptyTables.Unlock()
	var err error
	if emptyTables.file == nil {
		db := openFile(tb, path)
		_, err = db.ExecContext(tb.Context(), migration(tb, migrations.SQLite()))
		if err = errors.Join(err, db.Close()); err == nil {
			emptyTables.file, err = os.ReadFile(path)
		}
	} else {
		err = os.WriteFile(path, emptyTables.file, 0o600)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return openFile(tb, path), path
}

func openFile(tb testing.TB, path string) *sql.DB {
	tb.Helper()
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(path))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := db.Close(); err != nil {
			tb.Error(err)
		}
	})
	return db
}

func openSQLite(tb testing.TB, _ string) *drivertest.StoreFixture[*sql.Tx] {
	tb.Helper()
	db, path := newSQLite(tb)
	store, err := inboxsql.New(db)
	if err != nil {
		tb.Fatal(err)
	}
	f := fixture(store, db, openFile(tb, path))
	f.Endings = append(f.Endings,
		sqlEnding("END", "end"),
		sqlEnding("hidden COMMIT", hiddenSQLite+"commit"),
		sqlEnding("hidden ROLLBACK", hiddenSQLite+"rollback", "insert into effects (k, note) values ('gone', 'autocommit')"),
		sqlEnding("hidden COMMIT and BEGIN", hiddenSQLite+"commit; begin"),
		drivertest.Ending[*sql.Tx]{Name: "conflict clause", Do: func(ctx context.Context, tx *sql.Tx) error {
			return execAll(ctx, tx, "create table once (id integer primary key)", "insert into once values (1)",
				"insert or rollback into once values (1)", "insert into effects (k, note) values ('gone', 'autocommit')")
		}},
	)
	return f
}

// hiddenSQLite makes SQLite see what follows, and the store a comment.
const hiddenSQLite = "/* /* */ "

// postgresFixture is a store in a schema of its own.
type postgresFixture struct {
	*drivertest.StoreFixture[*sql.Tx]
	DB *sql.DB
	// Proxied returns another store on the same tables, which connects through a proxy.
	Proxied func(tb testing.TB) (*inboxsql.Store, *sql.DB, *cutproxy.Proxy)
}

func openPostgres(tb testing.TB, url, isolation string, mode pgx.QueryExecMode) postgresFixture { //nolint:unparam // It has the parameters of openPostgresIn.
	tb.Helper()
	return openPostgresIn(tb, pgtest.Schema(tb, url), isolation, mode)
}

func openPostgresIn(tb testing.TB, place pgtest.DB, isolation string, mode pgx.QueryExecMode) postgresFixture {
	tb.Helper()
	url := place.URL
	cfg, err := pgx.ParseConfig(url)
	if err != nil {
		tb.Fatal(err)
	}
	schema := place.Schema
	cfg.RuntimeParams["search_path"] = schema
	cfg.RuntimeParams["application_name"] = schema
	cfg.DefaultQueryExecMode = mode
	outside := openConfig(tb, cfg)
	db := openConfig(tb, cfg)
	store := newPostgresStore(tb, db, isolation)
	f := fixture(store, db, outside)
	f.Endings = append(f.Endings,
		sqlEnding("END", "end"),
		sqlEnding("ABORT", "abort"),
		sqlEnding("PREPARE TRANSACTION", "prepare transaction 'x'"),
		sqlEnding("hidden COMMIT", hiddenPostgres...),
		sqlEnding("hidden ROLLBACK", strings.Split(strings.ReplaceAll(strings.Join(hiddenPostgres, "|"), "commit", "rollback"), "|")...),
		sqlEnding("hidden COMMIT and BEGIN", append(hiddenPostgres, "savepoint ackafter_run")...),
	)
	f.Kill = func(ctx context.Context, tx *sql.Tx) error {
		pid, err := f.Count(ctx, tx, "select pg_backend_pid()")
		if err != nil {
			return err
		}
		// Waits until the backend has ended.
		return f.Outside(ctx, fmt.Sprintf("select pg_terminate_backend(%d, 10000)", pid))
	}
	proxied := func(tb testing.TB) (*inboxsql.Store, *sql.DB, *cutproxy.Proxy) {
		tb.Helper()
		proxy := cutproxy.New(tb, net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port))))
		through := cfg.Copy()
		through.DialFunc = proxy.Dial
		db := openConfig(tb, through)
		return newPostgresStore(tb, db, isolation), db, proxy
	}
	f.CutCommit = func(tb testing.TB, reached bool) inbox.Store[*sql.Tx] {
		tb.Helper()
		store, _, proxy := proxied(tb)
		proxy.CutOnCommit(reached)
		return store
	}
	if !pgtest.OnCitus(url) { // There, sessions wait on the workers.
		f.Waiting = func(ctx context.Context) (int64, error) {
			return f.OutsideCount(ctx, "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and application_name = '"+schema+"'")
		}
	}
	return postgresFixture{f, db, proxied}
}

// hiddenPostgres makes PostgreSQL see a COMMIT, and the store a string.
var hiddenPostgres = []string{
	"set local standard_conforming_strings = off", `select 'a\''; commit; select ''`,
	"insert into effects (k, note) values ('gone', 'autocommit')",
}

func openConfig(tb testing.TB, cfg *pgx.ConnConfig) *sql.DB {
	tb.Helper()
	db := stdlib.OpenDB(*cfg)
	tb.Cleanup(func() {
		if err := db.Close(); err != nil {
			tb.Error(err)
		}
	})
	return db
}

func newPostgresStore(tb testing.TB, db *sql.DB, isolation string) *inboxsql.Store {
	tb.Helper()
	level := map[string]sql.IsolationLevel{
		"read committed": sql.LevelReadCommitted, "repeatable read": sql.LevelRepeatableRead, "serializable": sql.LevelSerializable,
	}[isolation]
	store, err := inboxsql.NewWithConfig(db, &inboxsql.Config{Isolation: level})
	if err != nil {
		tb.Fatal(err)
	}
	return store
}

// fixture is what both databases have in common.
func fixture(store *inboxsql.Store, db, outside *sql.DB) *drivertest.StoreFixture[*sql.Tx] {
	return &drivertest.StoreFixture[*sql.Tx]{
		Store: store,
		Exec: func(ctx context.Context, tx *sql.Tx, query string) error {
			_, err := tx.ExecContext(ctx, query)
			return err
		},
		Count: func(ctx context.Context, tx *sql.Tx, query string) (n int64, err error) {
			err = tx.QueryRowContext(ctx, query).Scan(&n)
			return n, err
		},
		Outside: func(ctx context.Context, query string) error {
			_, err := outside.ExecContext(ctx, query)
			return err
		},
		OutsideCount: func(ctx context.Context, query string) (n int64, err error) {
			err = outside.QueryRowContext(ctx, query).Scan(&n)
			return n, err
		},
		Own: func(ctx context.Context, fn func(tx *sql.Tx) error) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			if err := fn(tx); err != nil {
				return errors.Join(err, tx.Rollback())
			}
			return tx.Commit()
		},
		Endings: []drivertest.Ending[*sql.Tx]{
			sqlEnding("ROLLBACK and more", "rollback", "insert into effects (k, note) values ('gone', 'autocommit')"),
			sqlEnding("COMMIT", "commit"),
			sqlEnding("COMMIT and BEGIN", "commit", "begin"),
			sqlEnding("COMMIT among others", "select 1; /* now */ commit; begin"),
			{Name: "return tx.Commit()", Do: func(_ context.Context, tx *sql.Tx) error { return tx.Commit() }},
			{Name: "tx.Commit()", Do: func(_ context.Context, tx *sql.Tx) error { _ = tx.Commit(); return nil }},
			{Name: "return tx.Rollback()", Do: func(_ context.Context, tx *sql.Tx) error { return tx.Rollback() }},
			{Name: "tx.Rollback()", Do: func(_ context.Context, tx *sql.Tx) error { _ = tx.Rollback(); return nil }},
			{Name: "defer tx.Rollback()", Do: func(_ context.Context, tx *sql.Tx) error {
				defer func() { _ = tx.Rollback() }()
				return errors.New("failed")
			}},
			{Name: "prepared COMMIT", Do: func(ctx context.Context, tx *sql.Tx) error {
				st, err := tx.PrepareContext(ctx, "commit")
				if err != nil {
					return nil
				}
				defer func() { _ = st.Close() }()
				_, _ = st.ExecContext(ctx)
				return nil
			}},
		},
	}
}

// sqlEnding executes statements and ignores their errors.
func sqlEnding(name string, queries ...string) drivertest.Ending[*sql.Tx] {
	return drivertest.Ending[*sql.Tx]{Name: name, Do: func(ctx context.Context, tx *sql.Tx) error {
		return execAll(ctx, tx, queries...)
	}}
}

func execAll(ctx context.Context, tx *sql.Tx, queries ...string) error {
	for _, q := range queries {
		_, _ = tx.ExecContext(ctx, q) // The handler looks away.
	}
	return nil
}
