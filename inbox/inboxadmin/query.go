package inboxadmin

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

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

// The statements of this package are templates of sqlstore.Dialect.

// query runs a statement and calls scan for each row.
func (a *Admin) query(ctx context.Context, template string, scan func(*sql.Rows) error, args ...any) error {
	return a.withRows(ctx, template, args, func(rows *sql.Rows) error {
		for rows.Next() {
			if err := scan(rows); err != nil {
				return err
			}
		}
		return nil
	})
}

func (a *Admin) withRows(ctx context.Context, template string, args []any, read func(*sql.Rows) error) (err error) {
	rows, err := a.db.QueryContext(ctx, a.dialect.Expand(template), args...)
	if err != nil {
		return sqlstore.WrapNoSchema(err)
	}
	defer func() { err = errors.Join(err, rows.Err(), rows.Close()) }()
	return read(rows)
}

// read is a sqlstore.Runner for queries.
func (a *Admin) read(ctx context.Context, queries ...sqlstore.Statement) error {
	for _, st := range queries {
		if err := a.withRows(ctx, st.SQL, st.Args, func(rows *sql.Rows) error { return st.Read(rows) }); err != nil {
			return err
		}
	}
	return nil
}

// write calls do in a transaction of the store, and again after a transient error.
func (a *Admin) write(ctx context.Context, do func(sqlstore.Runner) error) error {
	if a.pool == nil {
		return fmt.Errorf("the store's wrapper does not embed it: %w", errors.ErrUnsupported)
	}
	return a.pool.Call(ctx, "write", func(ctx context.Context) error {
		return sqlstore.Retry(ctx, func() error { return a.pool.Transact(ctx, do) })
	})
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

// bytewise makes a tenant column compare byte by byte. On Citus it has the collation of the user's tables.
// Elsewhere this changes nothing, not even the plan.
func (a *Admin) bytewise(tenant string) string {
	if a.sqlite {
		return tenant
	}
	return tenant + ` collate "C"`
}

// distributed reports whether Citus has distributed the tables. It asks the database until they exist.
func (a *Admin) distributed(ctx context.Context) (bool, error) {
	err := a.dialect.Detect(ctx, a.read)
	return a.dialect.IsCitus(), err
}

// estimateShards adds up the estimates of the shards of table $1, with one connection to each node. The
// coordinator's own estimate is that of an empty table.
const estimateShards = `select coalesce(sum(n.result::double precision) filter (where n.success), 0)
from pg_class as t, run_command_on_all_nodes(format('select coalesce(sum(greatest(c.reltuples, 0)), 0) from pg_dist_shard as s
  join pg_class as c on c.oid = to_regclass(shard_name(s.logicalrelid, s.shardid)) where s.logicalrelid = %L::regclass',
  format('%s.%I', t.relnamespace::regnamespace, t.relname))) as n
where t.oid = to_regclass($1)`

// estimateKeys returns the planner's estimate of the rows of table inbox. It is zero or negative if
// there is none, as on SQLite.
func (a *Admin) estimateKeys(ctx context.Context) (rows float64, err error) {
	citus, err := a.distributed(ctx)
	if err != nil || a.sqlite {
		return 0, err
	}
	estimate := `select coalesce(max(reltuples), 0) from pg_class where oid = to_regclass($1)`
	if citus {
		estimate = estimateShards
	}
	err = a.queryRow(ctx, estimate, a.dialect.Prefix()+"inbox").Scan(&rows)
	return rows, err
}
