package recipes_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	neturl "net/url"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver/drivertest"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

var isolationLevels = map[string]sql.IsolationLevel{
	"read committed": sql.LevelReadCommitted, "repeatable read": sql.LevelRepeatableRead, "serializable": sql.LevelSerializable,
}

func TestStoreConformance(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	forEachDriver(t, func(t *testing.T, name string) {
		drivertest.RunStore(t, drivertest.StoreHarness[*sql.Tx]{
			Open: func(tb testing.TB, isolation string) *drivertest.StoreFixture[*sql.Tx] {
				return openFixture(tb, name, &inboxsql.Config{Isolation: isolationLevels[isolation]})
			},
			Isolations:    []string{"read committed", "repeatable read", "serializable"},
			AbortsOnError: true, PostgreSQL: true, NamesStatement: true, DeadTx: true,
		})
	})
}

func openFixture(tb testing.TB, driverName string, cfg *inboxsql.Config) *drivertest.StoreFixture[*sql.Tx] {
	tb.Helper()
	schema := pgtest.Schema(tb, pgtest.URL(tb, pgtest.Postgres))
	url := schema.Address(tb) + "&application_name=" + schema.Schema
	newStore := func(tb testing.TB, db *sql.DB) inbox.Store[*sql.Tx] {
		store, err := inboxsql.NewWithConfig(db, cfg)
		if err != nil {
			tb.Fatal(err)
		}
		return store
	}
	db, outside := openDB(tb, driverName, url), openDB(tb, "pgx", url)
	f := &drivertest.StoreFixture[*sql.Tx]{
		Store: newStore(tb, db),
		Exec:  execInTx,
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
			{Name: "tx.Commit", Do: func(_ context.Context, tx *sql.Tx) error { return tx.Commit() }},
			{Name: "tx.Rollback", Do: func(_ context.Context, tx *sql.Tx) error { return tx.Rollback() }},
			{Name: "COMMIT", Do: func(ctx context.Context, tx *sql.Tx) error { return execInTx(ctx, tx, "commit") }},
			{Name: "hidden COMMIT", Do: func(ctx context.Context, tx *sql.Tx) error {
				// With this setting the server sees a COMMIT where the store sees a string.
				_ = execInTx(ctx, tx, "set local standard_conforming_strings = off")
				_ = execInTx(ctx, tx, `select 'a\''; commit; select ''`)
				return nil
			}},
		},
		CutCommit: func(tb testing.TB, reached bool) inbox.Store[*sql.Tx] {
			return newStore(tb, openDB(tb, driverName, cutAtCommit(tb, url, reached)))
		},
	}
	f.Kill = func(ctx context.Context, tx *sql.Tx) error {
		pid, err := f.Count(ctx, tx, "select pg_backend_pid()")
		if err != nil {
			return err
		}
		return f.Outside(ctx, fmt.Sprintf("select pg_terminate_backend(%d, 10000)", pid))
	}
	f.Waiting = func(ctx context.Context) (int64, error) {
		return f.OutsideCount(ctx, "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and application_name = '"+schema.Schema+"'")
	}
	return f
}

// cutAtCommit returns the URL of a proxy in front of the server that breaks the connection at the first COMMIT.
func cutAtCommit(tb testing.TB, address string, reached bool) string {
	tb.Helper()
	u, err := neturl.Parse(address)
	if err != nil {
		tb.Fatal(err)
	}
	proxy := cutproxy.New(tb, u.Host)
	proxy.CutOnCommit(reached)
	u.Host = proxy.Addr()
	return u.String()
}
