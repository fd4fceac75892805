package sqlstore

import (
	"context"
	"crypto/rand"

	"github.com/ackafter/ackafter/internal/sqlstate"
)

// readIdentity sets driver.Registration.Identity.
func (s *Store) readIdentity(ctx context.Context, identity *string) error {
	read := statement(`select coalesce(outbox_identity, '') from @inbox_schema`).Scan(identity)
	if err := s.db.Read(ctx, read); err != nil || *identity != "" {
		return err
	}
	// The tables come from a dump without rows, and somebody has inserted only their version.
	err := s.write(ctx, statement(`update @inbox_schema set outbox_identity = $1 where coalesce(outbox_identity, '') = ''`, rand.Text()), read)
	if sqlstate.IsDenied(err) { // Only the owner may repair it, see driver.Registration.Identity.
		return nil
	}
	return err
}
