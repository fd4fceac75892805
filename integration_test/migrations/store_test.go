package migrations_test

import (
	"context"
	"database/sql"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"
	"golang.org/x/sync/errgroup"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/migrations"
)

type store interface {
	Migrate(ctx context.Context) error
	Check(ctx context.Context) error
}

// target is an empty database.
type target struct {
	db       *sql.DB
	dialect  goose.Dialect
	files    fs.FS
	tables   func(*testing.T, *sql.DB) []string
	instance func() store // with one connection of its own
}

func must[S store](t *testing.T) func(S, error) store {
	return func(s S, err error) store {
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

// strict is a pool of one connection whose transactions would not see another instance's commit.
func strict(c *pgxpool.Config) {
	c.MaxConns, c.ConnConfig.RuntimeParams["default_transaction_isolation"] = 1, "serializable"
}

func onEveryStore(t *testing.T, test func(*testing.T, target)) {
	t.Helper()
	t.Run("SQLite", func(t *testing.T) {
		t.Parallel()
		source := inboxsql.SQLiteDSN(filepath.Join(t.TempDir(), "inbox.db"))
		test(t, target{open(t, "sqlite", source), goose.DialectSQLite3, migrations.SQLite(), sqliteTables, func() store {
			db := open(t, "sqlite", source)
			db.SetMaxOpenConns(1)
			return must[*inboxsql.Store](t)(inboxsql.New(db))
		}})
	})
	for name, newStore := range map[string]func(*testing.T, *pgxpool.Pool) store{
		"inboxpgx": func(t *testing.T, pool *pgxpool.Pool) store { return must[*inboxpgx.Store](t)(inboxpgx.New(pool)) },
		"inboxsql": func(t *testing.T, pool *pgxpool.Pool) store {
			return must[*inboxsql.Store](t)(inboxsql.New(stdlib.OpenDBFromPool(pool)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Empty(t, pgtest.URL(t, pgtest.Postgres))
			test(t, target{open(t, "pgx", db.Address(t)), goose.DialectPostgres, migrations.Postgres(), postgresTables, func() store {
				return newStore(t, db.Pool(t, strict))
			}})
		})
	}
}

// startTogether migrates and checks in several instances at once.
func startTogether(t *testing.T, instance func() store) {
	t.Helper()
	var instances errgroup.Group
	for _, s := range []store{instance(), instance(), instance(), instance(), instance()} {
		instances.Go(func() error { return errors.Join(s.Migrate(t.Context()), s.Check(t.Context())) })
	}
	if err := instances.Wait(); err != nil {
		t.Fatal(err)
	}
}

func TestInstancesMigrateAtOnce(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, d target) {
		startTogether(t, d.instance)
		checkUp(t, d.db, d.tables(t, d.db))

		// goose can continue from there.
		if done, err := provider(t, d.db, d.dialect, d.files).DownTo(t.Context(), 0); err != nil || len(done) != migrations.Version {
			t.Errorf("goose undid %d versions, %v", len(done), err)
		}
	})
}

func TestMigrateContinuesAndKeepsRows(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, d target) {
		execAll(t, d.db, script(t, d.files, "000[123]_*.up.sql", false))
		at := map[goose.Dialect]string{goose.DialectSQLite3: "1", goose.DialectPostgres: "now()"}[d.dialect]
		execAll(t, d.db, []byte("insert into inbox (consumer, message_key, processed_at) values ('billing', 'kept', "+at+")"))
		startTogether(t, d.instance)
		checkUp(t, d.db, d.tables(t, d.db))
		if got := column(t, d.db, "select message_key from inbox"); !slices.Equal(got, []string{"kept"}) {
			t.Errorf("keys: %q", got)
		}
		if done, err := provider(t, d.db, d.dialect, d.files).Up(t.Context()); err != nil || len(done) > 0 {
			t.Errorf("goose ran %d versions again, %v", len(done), err)
		}

		execAll(t, d.db, []byte("update inbox_schema set version = 99"))
		if err := d.instance().Migrate(t.Context()); !errors.Is(err, inbox.ErrSchemaVersion) {
			t.Errorf("on tables of a newer release: %v", err)
		}
	})
}

func TestFailedMigrationLeavesNothing(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, d target) {
		execAll(t, d.db, []byte("create table inbox_actions (mine integer)")) // Migration 10 creates it.
		s := d.instance()
		if err := s.Migrate(t.Context()); err == nil || !slices.Equal(d.tables(t, d.db), []string{"inbox_actions"}) {
			t.Fatalf("%v, tables %q", err, d.tables(t, d.db))
		}
		execAll(t, d.db, []byte("drop table inbox_actions"))
		if err := s.Migrate(t.Context()); err != nil {
			t.Errorf("on the same connection: %v", err)
		}
	})
}

func TestMigrateIntoASchemaThroughAPooler(t *testing.T) {
	t.Parallel()
	const schema = `My "inbox"`
	db := pgtest.Database(t, pgtest.URL(t, pgtest.Postgres), pgtest.URL(t, pgtest.PgBouncer))
	pooled := func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec }
	startTogether(t, func() store {
		return must[*inboxpgx.Store](t)(inboxpgx.NewWithConfig(db.Pool(t, pooled), &inboxpgx.Config{Schema: schema}))
	})
	var n int
	var current string
	err := db.Pool(t, pooled).QueryRow(t.Context(), "select count(*), current_schema() from pg_tables where schemaname = $1", schema).Scan(&n, &current)
	if err != nil || n != len(tables)+1 || current != "public" {
		t.Errorf("%d tables, current schema %q, %v", n, current, err)
	}
}
