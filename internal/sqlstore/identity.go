package sqlstore

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// identityVersion is the migration that adds inbox_schema.outbox_identity.
const identityVersion = 11

// readIdentity sets driver.Registration.Identity.
func (s *Store) readIdentity(ctx context.Context, identity *string) error {
	err := requireVersion(ctx, s.db.Read, identityVersion)
	if errors.Is(err, driver.ErrSchemaVersion) {
		return nil
	}
	if err != nil {
		return err
	}
	read := statement(`select coalesce(outbox_identity, '') from @inbox_schema`).Scan(identity)
	if err := s.db.Read(ctx, read); err != nil || *identity != "" {
		return err
	}
	// The tables come from a dump without rows, and somebody has inserted only their version.
	err = s.write(ctx, statement(`update @inbox_schema set outbox_identity = $1 where coalesce(outbox_identity, '') = ''`, rand.Text()), read)
	if sqlstate.Is(err, sqlstate.InsufficientPrivilege) {
		return nil
	}
	return err
}
