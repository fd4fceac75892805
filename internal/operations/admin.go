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
	"github.com/ackafter/ackafter/pipeline"
)

// This file inspects and repairs an inbox. It searches keys, reads statistics, retries and
// discards dead letters and outbox messages, resolves pipeline calls, erases personal data, undoes the
// handling of keys, pauses and renames consumers, and resets horizons. The ackafter command and package
// inboxui are built on it.
//
// It works with inboxpgx and inboxsql, on PostgreSQL, Citus, MySQL and SQLite, and links no database driver. It
// does no authorization: its results contain keys, stored results and message bodies.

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

// Admin operates on the inbox tables of one database. Its methods may be called concurrently, also
// while consumers run. Each returns when its context is canceled, so give the context a deadline. Their
// errors wrap those of the store or the database driver. A method fails if the role lacks a privilege for a part of its
// work; "ackafter migrate grants" prints those for reading and for changes. An Admin holds nothing that needs closing.
type Admin struct {
	store   driver.Tables
	pool    sqlstore.DB // the store's
	db      *sql.DB
	dialect dialect.Dialect
	cfg     Config
	// user and note are the arguments of As.
	user, note string

	// resolve is pipeline.Resolve on the store, which keeps Tx out of Admin's type.
	resolve func(ctx context.Context, key inbox.Key, step string, o pipeline.Outcome) error
}

// New returns an Admin for a store of package inboxpgx or inboxsql. db runs the queries that stores
// do not offer, and must reach the store's database. Pass the *sql.DB of an inboxsql store, or
// stdlib.OpenDBFromPool(pool) for an inboxpgx store. The caller still owns db.
//
// New does not query the database; Check verifies the tables. It returns an error for a
// nil store or db or an invalid Config.
func New[Tx any](store inbox.Store[Tx], db *sql.DB, cfg *Config) (*Admin, error) {
	switch {
	case primitives.IsNil(store):
		return nil, errors.New("inboxadmin: store: must not be nil")
	case db == nil:
		return nil, errors.New("inboxadmin: db: must not be nil")
	}
	pool, _ := store.SQLPool().(sqlstore.DB) // It never has another type.
	a := &Admin{store: store, pool: pool, db: db, user: programUser()}
	a.resolve = func(ctx context.Context, key inbox.Key, step string, o pipeline.Outcome) error {
		return pipeline.Resolve(ctx, store, key, step, o)
	}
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

// databaseNow ignores Config.Clock.
func (a *Admin) databaseNow(ctx context.Context) (now time.Time, err error) {
	if a.dialect.SQL().Embedded {
		return time.Now(), nil
	}
	if err := a.run(ctx, statement(`select {now}`).Scan((*column.Time)(&now))); err != nil {
		return now, fmt.Errorf("inboxadmin: read the database's clock: %w", err)
	}
	return now.Local(), nil
}

// Check verifies that the tables exist and have at least migrations.Version. It returns the errors of the
// store's Check.
func (a *Admin) Check(ctx context.Context) error { return a.store.Check(ctx) }
