// Package pgtest gives tests PostgreSQL schemas and databases of their own. The
// servers come from the environment.
package pgtest

import (
	"crypto/rand"
	"encoding/hex"
	"net/url"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/migrations"
)

// The variables that name servers, as URLs.
const (
	Postgres   = "ACKAFTER_TEST_POSTGRES"
	Postgres19 = "ACKAFTER_TEST_POSTGRES19"
	// PgBouncer is in transaction mode, in front of the server of Postgres.
	PgBouncer = "ACKAFTER_TEST_PGBOUNCER"
)

// URL returns the server's URL from an environment variable. If the variable is not set, the test is skipped, or fails
// when ACKAFTER_TEST_REQUIRE is 1. Only "make test-full" has Postgres19. A test that needs Citus and lacks it is always
// skipped, and never fails.
func URL(tb testing.TB, variable string) string {
	tb.Helper()
	if variable == Postgres19 {
		testenv.FullOnly(tb)
	}
	if variable == Citus && os.Getenv(Citus) == "" {
		tb.Skip("needs `make test-citus`")
	}
	return testenv.Server(tb, variable)
}

// DB is a place for one test's tables.
type DB struct {
	URL string
	// Schema is the schema with the tables; empty when the database is the
	// test's own.
	Schema string
}

// Schema returns a new schema on the server at url, with the inbox tables, that
// is dropped after the test. On Citus the tables are distributed.
func Schema(tb testing.TB, url string) DB {
	tb.Helper()
	db := Empty(tb, url)
	db.Migrate(tb)
	if OnCitus(url) {
		db.Distribute(tb)
	}
	return db
}

// Empty returns a new schema without tables that is dropped after the test.
func Empty(tb testing.TB, url string) DB {
	tb.Helper()
	name := unique()
	admin(tb, url, inTurn(url)+"create schema "+name)
	tb.Cleanup(func() { admin(tb, url, inTurn(url)+"drop schema if exists "+name+" cascade") })
	return DB{URL: url, Schema: name}
}

// Database returns a new database with the inbox tables, for tests behind a pooler, which does not let them choose a
// schema. It creates the database over the URL direct, and returns a DB that connects over the URL through.
func Database(tb testing.TB, direct, through string) DB {
	tb.Helper()
	name := createDatabase(tb, direct)
	DB{URL: withPath(tb, direct, name)}.Migrate(tb)
	return DB{URL: withPath(tb, through, name)}
}

// EmptyDatabase returns a new database without tables that is dropped after the test.
func EmptyDatabase(tb testing.TB, url string) DB {
	tb.Helper()
	return DB{URL: withPath(tb, url, createDatabase(tb, url))}
}

func createDatabase(tb testing.TB, url string) string {
	tb.Helper()
	name := unique()
	admin(tb, url, "create database "+name+" template template0")
	tb.Cleanup(func() { admin(tb, url, "drop database if exists "+name+" with (force)") })
	return name
}

// Migrate makes the inbox tables.
func (d DB) Migrate(tb testing.TB) {
	tb.Helper()
	script, err := migrations.Script(migrations.Postgres())
	if err != nil {
		tb.Fatalf("pgtest: %v", err)
	}
	if d.Schema != "" {
		script = "set local search_path = " + d.Schema + ";\n" + script
	}
	admin(tb, d.URL, script)
}

func (d DB) config(tb testing.TB) *pgxpool.Config {
	tb.Helper()
	config, err := pgxpool.ParseConfig(d.URL)
	if err != nil {
		tb.Fatalf("pgtest: %v", err)
	}
	if d.Schema != "" {
		config.ConnConfig.RuntimeParams["search_path"] = d.Schema
	}
	config.MaxConns = 8
	return config
}

// Address returns a URL whose connections find the tables without a schema prefix.
func (d DB) Address(tb testing.TB) string {
	tb.Helper()
	u, err := url.Parse(d.URL)
	if err != nil {
		tb.Fatalf("pgtest: %v", err)
	}
	if d.Schema != "" {
		q := u.Query()
		q.Set("search_path", d.Schema)
		u.RawQuery = q.Encode()
	}
	return u.String()
}

// Pool opens a pool of at most 8 connections that find the tables without a schema prefix, and closes it after the
// test. change adjusts the pool's configuration, and may be nil.
func (d DB) Pool(tb testing.TB, change func(*pgxpool.Config)) *pgxpool.Pool {
	tb.Helper()
	config := d.config(tb)
	if change != nil {
		change(config)
	}
	pool, err := pgxpool.NewWithConfig(tb.Context(), config)
	if err != nil {
		tb.Fatalf("pgtest: %v", err)
	}
	tb.Cleanup(pool.Close)
	return pool
}

func unique() string {
	b := make([]byte, 8)
	_, _ = rand.Read(b)
	return "ackafter_" + hex.EncodeToString(b)
}

func withPath(tb testing.TB, server, database string) string {
	tb.Helper()
	u, err := url.Parse(server)
	if err != nil {
		tb.Fatalf("pgtest: %v", err)
	}
	u.Path = "/" + database
	return u.String()
}
