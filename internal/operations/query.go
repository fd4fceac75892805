package operations

import (
	"context"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file has the helpers with which the other files send their SQL. The type Admin is declared in admin.go.

// ReadLimit is how many rows Summary, Activity, Failures and Findings read with one query. It keeps
// them cheap enough for a page that people reload during an incident. On Citus it applies to each shard.
const ReadLimit = 200_000

// pageLimit returns the size of a list for a caller's limit: 100 if there is none, and at most MaxCount.
func pageLimit(limit int) int {
	if limit <= 0 {
		return 100
	}
	return min(limit, MaxCount)
}

// The statements of this package are SQL templates, whose macros sqlstore.Dialect expands for each database.
// internal/sqlstore/macros.md lists them. The dialect also converts arguments of type time.Time.

// query runs a statement and calls scan for each row.
func (a *Admin) query(ctx context.Context, template string, scan func(sqlstore.Rows) error, args ...any) error {
	return a.read(ctx, statement(template, args...).Each(scan))
}

func statement(template string, args ...any) sqlstore.Statement {
	return sqlstore.Statement{SQL: template, Args: args}
}

// read runs queries, and explains an error that is caused by missing tables. It is a sqlstore.Runner.
func (a *Admin) read(ctx context.Context, queries ...sqlstore.Statement) error {
	return sqlstore.WrapNoSchema(a.run(ctx, queries...))
}

// run runs queries, and returns the database's error unchanged.
func (a *Admin) run(ctx context.Context, statements ...sqlstore.Statement) error {
	if a.db == nil {
		return a.pool.Read(ctx, statements...)
	}
	return a.dialect.Read(ctx, a.db, statements...)
}

// write calls do in a transaction of the store, and again after a transient error.
func (a *Admin) write(ctx context.Context, do func(sqlstore.Runner) error) error {
	return a.pool.Call(ctx, "write", func(ctx context.Context) error {
		return sqlstore.Retry(ctx, func() error { return a.pool.Transact(ctx, do) })
	})
}

// detectCitus lets the dialect find out whether Citus has distributed the tables. Once the tables exist, the answer is
// cached.
func (a *Admin) detectCitus(ctx context.Context) error { return a.dialect.SQL().Detect(ctx, a.read) }
