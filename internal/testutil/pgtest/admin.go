package pgtest

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// idleAdmins are connections to the server of [Postgres] that stay open until the process ends. A new
// session starts with empty catalog caches, which makes its DDL cost more than most tests do. An idle
// connection has no goroutine, unlike a pool, so the tests' leak check does not see it.
var idleAdmins = make(chan *pgx.Conn, 4)

// admin executes SQL outside the test's own connections. It also works in a cleanup.
func admin(tb testing.TB, url, sql string) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), time.Minute)
	defer cancel()
	var idle chan *pgx.Conn // Tests crash other servers, and drop other databases.
	if url == os.Getenv(Postgres) {
		idle = idleAdmins
	}
	var conn *pgx.Conn
	var err error
	select {
	case conn = <-idle:
	default:
		if conn, err = pgx.Connect(ctx, url); err != nil {
			tb.Fatalf("pgtest: %v", err)
		}
	}
	if _, err = conn.Exec(ctx, sql); err != nil {
		_ = conn.Close(ctx)
		tb.Fatalf("pgtest: %.100s: %v", sql, err)
	}
	select {
	case idle <- conn:
	default:
		_ = conn.Close(ctx)
	}
}
