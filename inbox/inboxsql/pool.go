package inboxsql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// sharedPool implements sqlstore.DB.
type sharedPool struct{ s *Store }

// writerTimeout is how long a write outside of a batch waits for this store's batches on SQLite.
const writerTimeout = 10 * time.Second

func (p sharedPool) Call(ctx context.Context, op string, fn func(ctx context.Context) error) error {
	return p.s.call(ctx, op, func(ctx context.Context) error {
		if err := p.s.detectDialect(ctx); err != nil {
			return err
		}
		return fn(ctx)
	})
}

// call applies Config.Timeout to fn, and explains its error.
func (s *Store) call(ctx context.Context, op string, fn func(ctx context.Context) error) error {
	ctx, cancel := s.withTimeout(ctx, 0)
	defer cancel()
	if err := fn(ctx); err != nil {
		return fmt.Errorf("inboxsql: %s: %w", op, s.failed(ctx, s.d.explain(ctx, s.db, wrapIfConnLost(err))))
	}
	return nil
}

func (p sharedPool) Dialect() *sqlstore.Dialect { return p.s.sql }

func (p sharedPool) Read(ctx context.Context, queries ...sqlstore.Statement) error {
	return p.s.runner(p.s.db)(ctx, queries...)
}

// Write sends a single statement in autocommit mode, with the connection's settings. database/sql
// cannot pipeline, so a transaction would cost three more round trips.
func (p sharedPool) Write(ctx context.Context, statements ...sqlstore.Statement) error {
	if len(statements) > 1 {
		return p.Transact(ctx, func(run sqlstore.Runner) error { return run(ctx, statements...) })
	}
	slot, err := p.s.awaitWriter(ctx, time.Now().Add(writerTimeout))
	if err != nil {
		return err
	}
	defer slot.Leave()
	return p.s.runner(p.s.db)(ctx, statements...)
}

func (p sharedPool) Transact(ctx context.Context, fn func(run sqlstore.Runner) error) error {
	slot, err := p.s.awaitWriter(ctx, time.Now().Add(writerTimeout))
	if err != nil {
		return err
	}
	defer slot.Leave()
	level, first := sql.LevelReadCommitted, p.s.sql.Expand(p.s.sql.MakeDurable())
	if p.s.SingleWriter() {
		level, first = sql.LevelDefault, "delete from inbox_guard where false" // It takes the write lock.
	}
	tx, err := p.s.db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // After Commit it does nothing.
	if _, err = tx.ExecContext(ctx, first); err == nil {
		err = fn(p.s.runner(tx))
	}
	if err == nil {
		err = tx.Commit()
	}
	if errors.Is(err, sql.ErrTxDone) && ctx.Err() != nil {
		return ctx.Err() // database/sql has rolled back because ctx ended.
	}
	return err
}

// querier is a transaction, a connection or the pool.
type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
}

// runner returns a function that runs statements on q, one round trip each.
func (s *Store) runner(q querier) sqlstore.Runner {
	return func(ctx context.Context, statements ...sqlstore.Statement) error {
		for _, st := range statements {
			if err := runStatement(ctx, q, s.d.Expand(st.SQL), st); err != nil {
				return err
			}
		}
		return nil
	}
}

func runStatement(ctx context.Context, q querier, query string, st sqlstore.Statement) error {
	args := slices.Clone(st.Args)
	for i, arg := range args {
		if b, ok := arg.([]byte); ok {
			args[i] = bytesOrNull(b)
		}
	}
	if st.Read != nil {
		return readRows(ctx, q, query, args, st.Read)
	}
	result, err := q.ExecContext(ctx, query, args...)
	if err != nil || st.Affected == nil {
		return err
	}
	n, err := result.RowsAffected()
	*st.Affected = int(n)
	return err
}

func readRows(ctx context.Context, q querier, query string, args []any, read func(sqlstore.Rows) error) (err error) {
	rows, err := q.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()
	if err := read(rows); err != nil {
		return err
	}
	return rows.Err()
}

// scanAll runs a query and calls scan for each row.
func scanAll(ctx context.Context, q querier, query string, scan func(rows sqlstore.Rows) error, args ...any) error {
	return readRows(ctx, q, query, args, func(rows sqlstore.Rows) error {
		for rows.Next() {
			if err := scan(rows); err != nil {
				return err
			}
		}
		return nil
	})
}

func affected(r sql.Result, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	return r.RowsAffected()
}

// bytesOrNull returns an untyped nil for nil, because some drivers send a nil slice as an empty value.
func bytesOrNull(b []byte) any {
	if b == nil {
		return nil
	}
	return b
}
