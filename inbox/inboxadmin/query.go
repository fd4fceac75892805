package inboxadmin

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// ReadLimit is how many rows Summary, Activity, Failures and Findings read with one query. It keeps
// them cheap enough for a page that people reload during an incident.
const ReadLimit = 200_000

// pageLimit returns the size of a list for a caller's limit: 100 if there is none, and at most MaxCount.
func pageLimit(limit int) int {
	if limit <= 0 {
		return 100
	}
	return min(limit, MaxCount)
}

// The statements of this package are templates of sqlstore.Dialect.

// query runs a statement and calls scan for each row.
func (a *Admin) query(ctx context.Context, template string, scan func(*sql.Rows) error, args ...any) (err error) {
	rows, err := a.db.QueryContext(ctx, a.dialect.Expand(template), args...)
	if err != nil {
		return sqlstore.WrapNoSchema(err)
	}
	defer func() { err = errors.Join(err, rows.Err(), rows.Close()) }()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return nil
}

func (a *Admin) queryRow(ctx context.Context, template string, args ...any) *sql.Row {
	return a.db.QueryRowContext(ctx, a.dialect.Expand(template), args...)
}

func (a *Admin) exec(ctx context.Context, template string, args ...any) (sql.Result, error) {
	return a.db.ExecContext(ctx, a.dialect.Expand(template), args...)
}

// timeArg returns t as the database stores it.
func (a *Admin) timeArg(t time.Time) any {
	if a.sqlite {
		return t.UnixMicro()
	}
	return t
}

// estimateKeys returns the planner's estimate of the rows of table inbox. It is zero or negative if
// there is none, as on SQLite.
func (a *Admin) estimateKeys(ctx context.Context) (rows float64, err error) {
	if !a.sqlite {
		err = a.queryRow(ctx, `select coalesce(max(reltuples), 0) from pg_class where oid = to_regclass($1)`, a.dialect.Prefix()+"inbox").Scan(&rows)
	}
	return rows, err
}
