package pgpool_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// Pgpool-II sends what it takes for a read to a standby, which has stopped replaying. Handlers read a counter and save
// it plus one, so each stale read loses an update.
//
//nolint:paralleltest,tparallel // The subtests share the standby's pause.
func TestPgpool(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	c := newCluster(t)
	for _, mode := range []string{"cache_statement", "exec", "simple_protocol"} {
		t.Run("inboxpgx "+mode, func(t *testing.T) {
			paths := claimPaths[pgx.Tx]()
			if mode == "cache_statement" { // A batch sends SET with varying texts, so prepareTransactionControl cannot help it.
				delete(paths, "batches")
			}
			onEachClaimPath(t, c, paths, func(t *testing.T, url string) *counterService[pgx.Tx] {
				return pgxCounter(t, url+"&default_query_exec_mode="+mode)
			})
		})
	}
	for _, v := range []sqlCounterVariant{
		{name: "stdlib", driver: "pgx"},
		{name: "stdlib NoChaining", driver: "pgx", config: inboxsql.Config{NoChaining: true}},
		{name: "stdlib repeatable read", driver: "pgx", config: inboxsql.Config{Isolation: sql.LevelRepeatableRead}},
		{name: "stdlib JoinedDB", driver: "pgx", joined: true},
		{name: "pq", driver: "postgres"},
	} {
		t.Run(v.name, func(t *testing.T) { onEachClaimPath(t, c, claimPaths[*sql.Tx](), v.open) })
	}
}

type cluster struct {
	primaryURL, pgpoolURL string
	primary, standby      *pgxpool.Pool
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	primary := servers.OwnPostgres(t)
	standby := servers.OwnStandby(t, primary)
	return &cluster{
		primaryURL: primary.Address, pgpoolURL: servers.OwnPgpool(t, primary, standby).Address,
		primary: pgtest.DB{URL: primary.Address}.Pool(t, nil), standby: pgtest.DB{URL: standby.Address}.Pool(t, nil),
	}
}

// pauseStandby lets the standby catch up, and then stops its replay.
func (c *cluster) pauseStandby(t *testing.T) {
	t.Helper()
	var position string
	must(t, c.primary.QueryRow(t.Context(), "select pg_current_wal_lsn()::text").Scan(&position))
	for _, query := range []string{
		"select pg_wal_replay_resume(), pg_last_wal_replay_lsn() >= '" + position + "'",
		"select pg_wal_replay_pause(), pg_get_wal_replay_pause_state() = 'paused'",
	} {
		eventually(t, query, func() (reached bool) {
			must(t, c.standby.QueryRow(t.Context(), query).Scan(nil, &reached))
			return reached
		})
	}
}

func onEachClaimPath[Tx any](t *testing.T, c *cluster, paths map[string]claimPath[Tx], open func(t *testing.T, url string) *counterService[Tx]) {
	t.Helper()
	for name, deliver := range paths {
		t.Run(name, func(t *testing.T) {
			direct := pgtest.Schema(t, c.primaryURL)
			balanced := pgtest.DB{URL: c.pgpoolURL, Schema: direct.Schema}
			primary := direct.Pool(t, nil)
			_, err := primary.Exec(t.Context(), "create table counter as select 0 as n")
			must(t, err)
			c.pauseStandby(t)

			s := open(t, balanced.Address(t))
			var cancel context.CancelFunc
			s.ctx, cancel = context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			s.primary = primary
			s.pauseStandby = func() { c.pauseStandby(t) }
			deliver(s, t)
			if n := count(t, primary, readCounter); n != countedMessages {
				t.Errorf("the counter is %d after %d messages", n, countedMessages)
			}
			if n := count(t, balanced.Pool(t, nil), readCounter); n != 0 {
				t.Errorf("a plain query through Pgpool-II reads %d, so it does not go to a stale standby", n)
			}
		})
	}
}

const readCounter = "select n from counter"

func saveCounter(n int) string { return fmt.Sprint("update counter set n = ", n) }

// prepareTransactionControl avoids a race in Pgpool-II, for which the manual advises the mode exec. If pgx prepares a
// statement for both servers together with others, Pgpool-II can wait for a description that it has not asked the standby to flush.
func prepareTransactionControl(ctx context.Context, conn *pgx.Conn) error {
	for _, sql := range []string{
		"begin", "begin isolation level read committed", "commit", "commit and chain", "rollback", "savepoint ackafter_run", "release savepoint ackafter_run",
	} {
		if _, err := conn.Prepare(ctx, sql, sql); err != nil {
			return err
		}
	}
	return nil
}

func pgxCounter(t *testing.T, url string) *counterService[pgx.Tx] {
	t.Helper()
	pool := pgtest.DB{URL: url}.Pool(t, func(c *pgxpool.Config) {
		if c.ConnConfig.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
			c.AfterConnect = prepareTransactionControl
		}
	})
	store, err := inboxpgx.New(pool)
	must(t, err)
	return &counterService[pgx.Tx]{
		store:    store,
		transact: func(ctx context.Context, fn func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, pool, fn) },
		increment: func(ctx context.Context, tx pgx.Tx) error {
			var n int
			if err := tx.QueryRow(ctx, readCounter).Scan(&n); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, saveCounter(n+1))
			return err
		},
	}
}

type sqlCounterVariant struct {
	name, driver string
	config       inboxsql.Config
	joined       bool // the handler first rolls back a transaction on JoinedDB
}

func (v sqlCounterVariant) open(t *testing.T, url string) *counterService[*sql.Tx] {
	t.Helper()
	db, err := sql.Open(v.driver, url)
	must(t, err)
	db.SetMaxIdleConns(6)
	store, err := inboxsql.NewWithConfig(db, &v.config)
	must(t, err)
	joined := store.JoinedDB(&inboxsql.JoinConfig{PoolOutsideHandlers: true})
	t.Cleanup(func() { must(t, errors.Join(joined.Close(), db.Close())) })
	return &counterService[*sql.Tx]{
		store: store,
		transact: func(ctx context.Context, fn func(*sql.Tx) error) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			return errors.Join(fn(tx), tx.Commit())
		},
		increment: func(ctx context.Context, tx *sql.Tx) error {
			if v.joined {
				if err := resetAndRollBack(ctx, joined); err != nil {
					return err
				}
			}
			var n int
			if err := tx.QueryRowContext(ctx, readCounter).Scan(&n); err != nil {
				return err
			}
			_, err := tx.ExecContext(ctx, saveCounter(n+1))
			return err
		},
	}
}

func resetAndRollBack(ctx context.Context, db *sql.DB) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, saveCounter(0))
	return errors.Join(err, tx.Rollback())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func count(t *testing.T, pool *pgxpool.Pool, query string) (n int) {
	t.Helper()
	must(t, pool.QueryRow(t.Context(), query).Scan(&n))
	return n
}

func eventually(t *testing.T, what string, isTrue func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !isTrue(); <-time.After(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}
