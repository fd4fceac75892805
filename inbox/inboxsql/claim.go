package inboxsql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// Claim claims a key in the caller's transaction, see inbox.Store. Config.Timeout does not apply, so
// the caller limits the wait.
//
// On SQLite the transaction should begin as a writer, as it does with SQLiteDSN (_txlock=immediate). A
// transaction that has read first may be unable to write. The error then also wraps inbox.ErrInFlight,
// and the caller must restart the transaction.
//
// On MySQL, roll back after any error of the transaction, including inbox.ErrInFlight. A deadlock undoes the claim,
// and the server commits later statements without it. Claim does not take the transaction's snapshot there. With
// inbox.WithMessage it briefly uses a second connection if the pool has one free.
func (s *Store) Claim(ctx context.Context, tx *sql.Tx, consumer, key string, opts ...driver.ClaimOption) (driver.Entry, error) {
	if tx == nil {
		return driver.Entry{}, errors.New("inboxsql: claim: tx: must not be nil")
	}
	c, err := driver.NewClaim(consumer, key, opts...)
	if err != nil {
		return driver.Entry{}, fmt.Errorf("inboxsql: claim: %w", err)
	}
	horizons := sqlstore.ReadHorizon
	if d, ok := s.dialect.(dialect.CallerHorizons); ok {
		horizons = d.HorizonReader(s.db)
	}
	e, err := sqlstore.Claim(ctx, s.sql, s.runner(tx), horizons, c)
	if err != nil {
		err = s.dialect.Explain(ctx, tx, wrapIfConnLost(err))
		if s.dialect.LockTimedOut(err) && ctx.Err() == nil {
			err = fmt.Errorf("%w: %w", driver.ErrInFlight, err)
		}
		return driver.Entry{}, fmt.Errorf("inboxsql: claim: %w", err)
	}
	return e, nil
}

// SaveResult stores a result with a key that was claimed in tx by Claim, see
// inbox.Store.
func (s *Store) SaveResult(ctx context.Context, tx *sql.Tx, consumer, key string, result []byte, opts ...driver.ClaimOption) error {
	if tx == nil {
		return errors.New("inboxsql: save result: tx: must not be nil")
	}
	if err := sqlstore.SaveResult(ctx, s.runner(tx), consumer, key, result, opts); err != nil {
		return fmt.Errorf("inboxsql: save result: %w", s.dialect.Explain(ctx, tx, wrapIfConnLost(err)))
	}
	return nil
}
