package swarm

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/operations"
)

const (
	poolSize         = 4
	checkConnections = 2
)

// backend is an empty database, and a kind of store for it.
type backend struct {
	db         *sql.DB // for the checks; it has no faults
	serial     string  // the type of a column that counts up
	copySyntax copySyntax
	simulated  bool
	isCitus    bool
	migrate    func(*testing.T) *operations.Admin
	start      func(*process) (closePool func())
}

// link is a process's way to the database.
type link struct {
	alive  context.Context
	breaks func() bool // reports whether a connection breaks now
}

var healthy = link{alive: context.Background(), breaks: func() bool { return false }}

type store[Tx any] interface {
	inbox.Store[Tx]
	Migrate(context.Context) error
}

// pool is what a process has of the database.
type pool[Tx any] struct {
	store    store[Tx]
	exec     func(ctx context.Context, tx Tx, statement string) error
	queue    func(ctx context.Context, tx Tx, statement string) error // nil unless the store can hold writes back
	transact func(context.Context, func(Tx) error) error
	joined   *sql.DB // nil on pgx
	close    func()
}

func newBackend[Tx any](t *testing.T, forChecks sqldriver.Connector, open func(link) pool[Tx]) backend {
	db := sql.OpenDB(forChecks)
	db.SetMaxOpenConns(checkConnections)
	t.Cleanup(func() { db.Close() })
	return backend{
		db: db, serial: "serial", copySyntax: postgresCopies,
		migrate: func(t *testing.T) *operations.Admin {
			own := open(healthy)
			t.Cleanup(own.close)
			if err := own.store.Migrate(t.Context()); err != nil {
				t.Fatal(err)
			}
			return must(operations.New(own.store, db, nil))
		},
		start: func(p *process) func() {
			s := &service[Tx]{process: p, pool: open(p.link())}
			if s.queue != nil && p.w.has(queuedWrites) {
				s.exec = s.queue
			}
			s.start()
			return s.close
		},
	}
}

func sqlBackend(t *testing.T, config *inboxsql.Config, connector func(link) sqldriver.Connector) backend {
	return newBackend(t, connector(healthy), func(l link) pool[*sql.Tx] { return sqlPool(connector(l), config) })
}

func sqlPool(connector sqldriver.Connector, config *inboxsql.Config) pool[*sql.Tx] {
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)
	store := must(inboxsql.NewWithConfig(db, config))
	joined := store.JoinedDB(nil)
	return pool[*sql.Tx]{
		store: store, joined: joined,
		exec: func(ctx context.Context, tx *sql.Tx, statement string) error {
			_, err := tx.ExecContext(ctx, statement)
			return err
		},
		transact: func(ctx context.Context, work func(*sql.Tx) error) error { return transactOn(ctx, db, work) },
		close: func() {
			joined.Close()
			db.Close()
		},
	}
}

func transactOn(ctx context.Context, db *sql.DB, work func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := work(tx); err != nil {
		_ = tx.Rollback()
		return err
	}
	return tx.Commit()
}
