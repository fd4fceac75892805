package inboxpgx

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// Migrate creates the inbox tables, or brings them to the version of this release, as "ackafter
// migrate up" does. It creates Config.Schema if that is missing. Any number of instances may call it
// at once, also through a transaction-mode pooler: they wait for one lock, and each migration runs once, in
// a transaction. If the tables are current, it only reads their version.
//
// ctx bounds it; without a deadline the limit is ten minutes. The error wraps inbox.ErrSchemaVersion
// if a newer release has made the tables unusable for this one, or if they are too old and the role may not change them.
// It wraps inbox.ErrPrivilege, with the grants to run, if the role may not read their version.
func (s *Store) Migrate(ctx context.Context) error {
	connect := func(ctx context.Context) (migrate.Conn, error) {
		conn, err := s.pool.Acquire(ctx)
		return migrateConn{conn}, err
	}
	if err := (migrate.Database{Connect: connect, Dialect: migrate.Postgres{Schema: s.schema}}).Ensure(ctx); err != nil {
		return fmt.Errorf("inboxpgx: migrate: %w", sqlstore.ExplainMigration(ctx, s.shared, err))
	}
	return nil
}

// migrateConn implements migrate.Conn. It prepares no statements.
type migrateConn struct{ conn *pgxpool.Conn }

func (c migrateConn) Exec(ctx context.Context, statements string) error {
	_, err := c.conn.Exec(ctx, statements) // Without arguments pgx uses the simple protocol.
	return err
}

func (c migrateConn) Scan(ctx context.Context, query string, columns ...any) error {
	return c.conn.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(columns...)
}

func (c migrateConn) Release(ctx context.Context, reusable bool) {
	if !reusable {
		_ = c.conn.Conn().Close(ctx)
	}
	c.conn.Release()
}
