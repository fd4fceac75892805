package inboxsql

import (
	"context"
	"fmt"

	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// Migrate creates the inbox tables, or brings them to the version of this release, as "ackafter
// migrate up" does. It creates Config.Schema if that is missing. Any number of instances may call it
// at once, also through a transaction-mode pooler: they wait for one lock, and each migration runs once, in
// a transaction. On MySQL, one that was cut off runs again.
// If the tables are current, it only reads their version.
//
// ctx bounds it; without a deadline the limit is ten minutes. The error wraps inbox.ErrSchemaVersion
// if a newer release has made the tables unusable for this one, or if they are too old and the role may not change them.
// It wraps inbox.ErrPrivilege, with the grants to run, if the role may not read their version.
func (s *Store) Migrate(ctx context.Context) error {
	if err := (migrate.Database{Connect: migrate.FromDB(s.db), Dialect: s.dialect.Migrations()}).Ensure(ctx); err != nil {
		return fmt.Errorf("inboxsql: migrate: %w", sqlstore.ExplainMigration(ctx, s.shared, err))
	}
	return nil
}
