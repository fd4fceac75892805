package differential_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
)

const (
	callers  = 4 // concurrent ones, and the messages for each room
	rooms    = 2
	messages = rooms * callers
	poolSize = callers + 2
)

// service is a handler with a new pool and store.
type service[Tx any] struct {
	d        *target
	store    inbox.Store[Tx]
	handler  func(r *run) error
	newRun   func(tx Tx) *run
	transact func(ctx context.Context, fn func(Tx) error) error // a plain transaction
	states   func() []string                                    // of the pool's connections

	maxAttempts int // of inbox.Config.Retry
}

// anyService is a service of either type.
type anyService interface {
	entries() map[string]entry
	connectionStates() []string
}

func (d *target) newService(t *testing.T, handler func(r *run) error, maxAttempts int) anyService {
	t.Helper()
	d.reset(t)
	if d.pgx {
		return newPgxService(t, d, handler, maxAttempts)
	}
	return newSQLService(t, d, handler, maxAttempts)
}

func (s *service[Tx]) connectionStates() []string { return s.states() }

// handle runs the handler for message n, and records that in the same transaction.
func (s *service[Tx]) handle(ctx context.Context, tx Tx, n int) error {
	r := s.newRun(tx)
	r.ctx = ctx
	r.d = s.d
	r.n = n
	if err := s.handler(r); err != nil {
		return err
	}
	if r.committed {
		return nil
	}
	return r.exec("insert into handled values (:n)")
}

func newSQLService(t *testing.T, d *target, handler func(r *run) error, maxAttempts int) *service[*sql.Tx] {
	t.Helper()
	db := d.openDB(t)
	s := &service[*sql.Tx]{d: d, store: d.newSQLStore(t, db), handler: handler, maxAttempts: maxAttempts}
	s.newRun = func(tx *sql.Tx) *run { return &run{db: db, sql: tx} }
	s.transact = func(ctx context.Context, fn func(*sql.Tx) error) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := fn(tx); err != nil {
			return err
		}
		return unless(sql.ErrTxDone, tx.Commit())
	}
	s.states = func() []string {
		states := make([]string, max(db.Stats().OpenConnections, 1))
		for i := range states {
			conn, err := db.Conn(t.Context())
			must(t, err)
			defer conn.Close() // The next one must be another connection.
			must(t, conn.QueryRowContext(t.Context(), d.stateQuery()).Scan(&states[i]))
		}
		return states
	}
	return s
}

func newPgxService(t *testing.T, d *target, handler func(r *run) error, maxAttempts int) *service[pgx.Tx] {
	t.Helper()
	config, err := pgxpool.ParseConfig(d.dsn)
	must(t, err)
	config.MaxConns = poolSize
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(pool.Close)
	store, err := inboxpgx.New(pool)
	must(t, err)
	s := &service[pgx.Tx]{d: d, store: store, handler: handler, maxAttempts: maxAttempts}
	s.newRun = func(tx pgx.Tx) *run { return &run{pgx: tx} }
	s.transact = func(ctx context.Context, fn func(pgx.Tx) error) error {
		return unless(pgx.ErrTxClosed, pgx.BeginFunc(ctx, pool, fn))
	}
	s.states = func() []string {
		states := make([]string, max(pool.Stat().TotalConns(), 1))
		for i := range states {
			conn, err := pool.Acquire(t.Context())
			must(t, err)
			defer conn.Release() // The next one must be another connection.
			must(t, conn.QueryRow(t.Context(), d.stateQuery()).Scan(&states[i]))
		}
		return states
	}
	return s
}

// unless returns err, unless it is the expected one.
func unless(expected, err error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}
