package inboxpgx

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// Claim implements [driver.Store]. tx may be any pgx.Tx on the inbox's database, including a handler's.
//
// An error of the server, such as a serialization failure or a lock timeout, aborts tx.
func (s *Store) Claim(ctx context.Context, tx pgx.Tx, consumer, key string, opts ...driver.ClaimOption) (driver.Entry, error) {
	c, err := driver.NewClaim(consumer, key, opts...)
	if err != nil {
		return driver.Entry{}, fmt.Errorf("inboxpgx: claim: %w", err)
	}
	if tx == nil {
		return driver.Entry{}, errors.New("inboxpgx: claim: tx must not be nil")
	}
	e, err := sqlstore.Claim(ctx, s.sql, s.runner(tx), sqlstore.ReadHorizon, c)
	if err != nil {
		return driver.Entry{}, fmt.Errorf("inboxpgx: claim: %w", claimError(err))
	}
	return e, nil
}

func claimError(err error) error {
	if sqlstate.Is(err, sqlstate.LockNotAvailable) {
		return fmt.Errorf("%w: %w", driver.ErrInFlight, err)
	}
	return sqlstore.WrapNoSchema(err)
}

// SaveResult implements [driver.Store]. A nil result deletes the stored one.
func (s *Store) SaveResult(ctx context.Context, tx pgx.Tx, consumer, key string, result []byte, opts ...driver.ClaimOption) error {
	if tx == nil {
		return errors.New("inboxpgx: save result: tx must not be nil")
	}
	if err := sqlstore.SaveResult(ctx, s.runner(tx), consumer, key, result, opts); err != nil {
		return fmt.Errorf("inboxpgx: save result: %w", claimError(err))
	}
	return nil
}
