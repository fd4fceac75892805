// Package mysql is the dialect of MySQL and MariaDB with InnoDB. It relies on no setting of the DSN.
//
// The store's own transactions use READ COMMITTED, which takes almost no gap locks and gives each query a new snapshot.
// For handlers at higher levels, see preview.go.
//
// InnoDB locks the rows that a statement reads and not only those that match, so locking statements name their index.
package mysql

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

type mysql struct {
	sql        *sqlstore.Dialect
	configured isolation                   // empty by default, see handlerIsolation
	known      atomic.Pointer[knownServer] // see server
	fast       dialect.FastPath
	writers    writersPace
	abandoned  chan string // the lock names of sessions to kill
}

// New returns the dialect, or an error that names an invalid option.
func New(o dialect.Options) (dialect.Dialect, error) {
	level, isValid := isolations[o.Isolation]
	switch {
	case o.Schema != "":
		return nil, dialect.OptionError("Schema", o.Schema, "on MySQL the tables are in the database that the DSN names")
	case !isValid:
		return nil, dialect.OptionError("Isolation", o.Isolation, "on MySQL it must be the default, Read Committed, Repeatable Read or Serializable")
	}
	return &mysql{sql: sqlstore.NewDialect(&syntax), configured: level, abandoned: make(chan string, maxAbandoned)}, nil
}

func (d *mysql) SQL() *sqlstore.Dialect { return d.sql }

func (d *mysql) FastPath() *dialect.FastPath { return &d.fast }

func (*mysql) Migrations() migrate.Dialect { return migrate.MySQL{} }

func (d *mysql) Attach(s *dialect.Session) dialect.Tx { return &tx{session: d.newSession(s)} }

func (d *mysql) Read(ctx context.Context, db *sql.DB, queries ...sqlstore.Statement) error {
	read := func(q dialect.Querier) error { return dialect.Runner(d.sql, q)(ctx, queries...) }
	switch s, err := d.server(ctx, db); {
	case err != nil:
		return err
	case s.leavesTransactionsOpen() || s.isolation() == readUncommitted:
		return d.Transact(ctx, db, true, read)
	}
	return read(db)
}

// Write needs a transaction for READ COMMITTED. Without one, the server could also apply a cancelled write much later.
func (d *mysql) Write(ctx context.Context, db *sql.DB, st sqlstore.Statement) error {
	return d.Transact(ctx, db, false, func(q dialect.Querier) error { return dialect.Runner(d.sql, q)(ctx, st) })
}

// ownIdleTimeout ends a transaction of the store whose process has stalled.
const ownIdleTimeout = 15 * time.Second

func (d *mysql) Transact(ctx context.Context, db *sql.DB, _ bool, fn func(dialect.Querier) error) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	s := d.newSession(&dialect.Session{Own: conn, Send: func(ctx context.Context, query string) (sql.Result, error) { return conn.ExecContext(ctx, query) }})
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		rollbackFailed := s.Open && s.Exec(ctx, "rollback") != nil
		if rollbackFailed || s.Restore(ctx, s.Send) != nil {
			_ = conn.Raw(func(any) error { return sqldriver.ErrBadConn }) // The pool then closes the connection.
			s.Kill(ctx, db)
		}
		_ = conn.Close()
	}()
	if err := s.prepare(ctx); err != nil {
		return err
	}
	if err := s.begin(ctx, readCommitted, setting{"wait_timeout", seconds(ownIdleTimeout)}, setting{"sql_mode", "'STRICT_ALL_TABLES'"}); err != nil {
		return err
	}
	if err := fn(conn); err != nil {
		return err
	}
	return s.commit(ctx)
}
