package inboxpgx_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/driver/drivertest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/pgxharness"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestPostgres(t *testing.T) {
	t.Parallel()
	schemas := pgtest.NewSchemas(t, pgtest.URL(t, pgtest.Postgres))
	h := pgxharness.Harness(func(tb testing.TB) (pgtest.DB, func(*pgxpool.Config)) {
		return schemas.Take(tb), nil
	})
	if !testenv.Full() { // The store treats REPEATABLE READ as it treats SERIALIZABLE.
		h.Isolations = []string{string(pgx.ReadCommitted), string(pgx.Serializable)}
	}
	drivertest.RunStore(t, h)
}

// A store that reads rows before it claims them must not differ in anything else.
func TestPostgresReadFirst(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	schemas := pgtest.NewSchemas(t, pgtest.URL(t, pgtest.Postgres))
	h := pgxharness.Harness(func(tb testing.TB) (pgtest.DB, func(*pgxpool.Config)) { return schemas.Take(tb), nil })
	h.Isolations = nil // The reads are outside of transactions.
	open := h.Open
	h.Open = func(tb testing.TB, isolation string) *drivertest.StoreFixture[pgx.Tx] {
		f := open(tb, isolation)
		inboxpgx.ReadFirst(f.Store.(*inboxpgx.Store))
		return f
	}
	drivertest.RunStore(t, h)
}

func TestPostgres19(t *testing.T) {
	t.Parallel()
	schemas := pgtest.NewSchemas(t, pgtest.URL(t, pgtest.Postgres19))
	drivertest.RunStore(t, pgxharness.Harness(func(tb testing.TB) (pgtest.DB, func(*pgxpool.Config)) { return schemas.Take(tb), nil }))
}

func TestCitus(t *testing.T) {
	t.Parallel()
	schemas := pgtest.NewSchemas(t, pgtest.URL(t, pgtest.Citus))
	drivertest.RunStore(t, pgxharness.Harness(func(tb testing.TB) (pgtest.DB, func(*pgxpool.Config)) { return schemas.Take(tb), nil }))
}

// A query mode of pgx in which no statement stays prepared. TestPgBouncer has those that
// poolers need.
func TestPostgresCacheDescribe(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	schemas := pgtest.NewSchemas(t, pgtest.URL(t, pgtest.Postgres))
	h := pgxharness.Harness(func(tb testing.TB) (pgtest.DB, func(*pgxpool.Config)) {
		return schemas.Take(tb), func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe }
	})
	h.Isolations = nil // Levels and modes have nothing to do with each other.
	drivertest.RunStore(t, h)
}

func TestPgBouncer(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	direct, pooler := pgtest.URL(t, pgtest.Postgres), pgtest.URL(t, pgtest.PgBouncer)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			h := pgxharness.Harness(func(tb testing.TB) (pgtest.DB, func(*pgxpool.Config)) {
				return pgtest.Database(tb, direct, pooler), func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode }
			})
			h.Isolations = nil
			drivertest.RunStore(t, h)
		})
	}
}
