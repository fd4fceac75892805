// Package postgres is the dialect of PostgreSQL. The SQL that inboxpgx needs too is in packages sqlstore and pgsql.
package postgres

import (
	"context"
	"database/sql"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

type postgres struct {
	dialect.Autocommit
	schema string
	level  string // of isolation; empty for the database's default
	single pgsql.Single
	fast   dialect.FastPath

	noChaining bool // keys must stay out of the SQL text, so there is no fast path
}

var levels = map[sql.IsolationLevel]string{
	sql.LevelDefault:        "",
	sql.LevelReadCommitted:  "read committed",
	sql.LevelRepeatableRead: "repeatable read",
	sql.LevelSnapshot:       "repeatable read",
	sql.LevelSerializable:   "serializable",
}

// New returns the dialect, or an error that names an invalid option.
func New(o dialect.Options) (dialect.Dialect, error) {
	isBlank := o.Schema != "" && strings.TrimSpace(o.Schema) == ""
	if !sqlstore.Storable(o.Schema) || isBlank {
		return nil, dialect.OptionError("Schema", strconv.Quote(o.Schema), "must be the name of a schema: UTF-8 without NUL, not blank")
	}
	level, ok := levels[o.Isolation]
	if !ok {
		return nil, dialect.OptionError("Isolation", o.Isolation, "must be the default, Read Committed, Repeatable Read, Snapshot or Serializable")
	}
	d := sqlstore.Postgres(o.Schema)
	return &postgres{
		Autocommit: dialect.Autocommit{Dialect: d}, schema: o.Schema, level: level, single: pgsql.NewSingle(d.Prefix()), noChaining: o.NoChaining,
	}, nil
}

func (d *postgres) FastPath() *dialect.FastPath { return &d.fast }

func (d *postgres) Migrations() migrate.Dialect { return migrate.Postgres{Schema: d.schema} }

func (*postgres) Check(context.Context, dialect.Querier) error { return nil }

func (d *postgres) Read(ctx context.Context, db *sql.DB, queries ...sqlstore.Statement) error {
	setsPlanner := len(queries) > 0 && queries[0].Name == sqlstore.SetPlanner
	if !setsPlanner {
		return d.Autocommit.Read(ctx, db, queries...)
	}
	return d.Transact(ctx, db, true, func(q dialect.Querier) error { return dialect.Runner(d.Dialect, q)(ctx, queries...) })
}

func (d *postgres) Transact(ctx context.Context, db *sql.DB, readOnly bool, fn func(dialect.Querier) error) error {
	var first string
	if !readOnly {
		first = d.Expand(d.MakeDurable())
	}
	return dialect.Transact(ctx, db, &sql.TxOptions{Isolation: sql.LevelReadCommitted}, first, fn)
}

func (d *postgres) Attach(s *dialect.Session) dialect.Tx {
	return &tx{postgres: d, Session: s, prepared: preparedNames(s.Conn)}
}

func (*postgres) LostSavepoint(err error) bool {
	return sqlstate.Is(err, sqlstate.UndefinedSavepoint, sqlstate.NoActiveTransaction)
}

func (*postgres) Explain(_ context.Context, _ dialect.Querier, err error) error {
	return sqlstore.ExplainUndecodable(sqlstore.WrapNoSchema(err))
}

func (*postgres) LockTimedOut(err error) bool { return sqlstore.IsLockTimeout(err) }

func (*postgres) Classify(err error) driver.Class { return dialect.Classify(sqlstate.Of(err)) }
