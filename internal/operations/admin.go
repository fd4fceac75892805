// Package operations implements what operators do to an inbox, such as inspecting keys, retrying dead letters, pausing
// and replaying. The ackafter command, the dashboard and package inboxadmin use it. The methods that inboxadmin exports
// are documented there. docs/glossary.md defines the terms.
//
// Most changes are also recorded in the audit log, the table inbox_actions. The comments call such an entry a stored
// action; see PastAction. In the SQL, @name is a table and {name ...} is a macro; see internal/sqlstore/macros.md.
package operations

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect/registry"
)

// Config configures an Admin. A nil *Config selects all defaults. New copies it.
type Config struct {
	// Schema is the PostgreSQL schema of the inbox tables. It must be the store's, which is the default.
	// Without one, the connection's search_path finds the tables. Any name is an error on other databases.
	Schema string

	// Clock replaces the database's clock in Now and the methods that compare with it, for tests.
	// It may be called concurrently. Nil: the database's clock.
	Clock func() time.Time

	// ActionRetention is how long the actions that this Admin stores are kept; see Admin.As. Zero selects
	// DefaultActionRetention. Negative is an error.
	ActionRetention time.Duration
}

// Admin implements inboxadmin.Admin, and has further methods that the command and the dashboard need. The rules that
// inboxadmin.Admin documents apply to those methods too.
type Admin struct {
	store   driver.Tables
	pool    sqlstore.DB // the store's connection pool
	db      *sql.DB     // for the queries that the store does not offer; nil after ForRepairs
	dialect dialect.Dialect
	cfg     Config
	// user and note are the arguments of As.
	user, note string
}

// New implements inboxadmin.New.
func New[Tx any](store inbox.Store[Tx], db *sql.DB, cfg *Config) (*Admin, error) {
	switch {
	case primitives.IsNil(store):
		return nil, errors.New("inboxadmin: store: must not be nil")
	case db == nil:
		return nil, errors.New("inboxadmin: db: must not be nil")
	}
	return newAdmin(store, db, cfg)
}

// ForRepairs returns an Admin that uses only the store's own pool. It can plan and run repairs, but some other methods need
// the database of New.
func ForRepairs(store driver.Tables) (*Admin, error) { return newAdmin(store, nil, nil) }

func newAdmin(store driver.Tables, db *sql.DB, cfg *Config) (*Admin, error) {
	pool, _ := store.SQLPool().(sqlstore.DB) // It never has another type.
	a := &Admin{store: store, pool: pool, db: db, user: programUser()}
	if cfg != nil {
		a.cfg = *cfg
	}
	if a.cfg.ActionRetention < 0 {
		return nil, fmt.Errorf("inboxadmin: config: ActionRetention = %v: must not be negative", a.cfg.ActionRetention)
	}
	if a.cfg.Schema == "" {
		a.cfg.Schema = a.pool.Dialect().Schema()
	}
	var err error
	if a.dialect, err = registry.New(pool.Dialect().Name, dialect.Options{Schema: a.cfg.Schema}); err != nil {
		return nil, fmt.Errorf("inboxadmin: %w", err)
	}
	return a, nil
}

// Now returns the database's time. Compare stored times with it, not with the local clock.
func (a *Admin) Now(ctx context.Context) (now time.Time, err error) {
	if a.cfg.Clock != nil {
		return a.cfg.Clock(), nil
	}
	return a.databaseNow(ctx)
}

// databaseNow returns the database's time, even if Config.Clock is set.
func (a *Admin) databaseNow(ctx context.Context) (now time.Time, err error) {
	if a.dialect.SQL().Embedded { // SQLite uses the clock of this process.
		return time.Now(), nil
	}
	if err := a.run(ctx, statement(`select {now}`).Scan((*column.Time)(&now))); err != nil {
		return now, fmt.Errorf("inboxadmin: read the database's clock: %w", err)
	}
	return now.Local(), nil
}

// Check implements inboxadmin.Admin.Check.
func (a *Admin) Check(ctx context.Context) error { return a.store.Check(ctx) }
