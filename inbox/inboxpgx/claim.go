package inboxpgx

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// Claim implements [driver.Store]. tx may be any pgx.Tx on the inbox's database, including a handler's.
//
// An error of the server, such as a serialization failure or a lock timeout, aborts tx.
func (s *Store) Claim(ctx context.Context, tx pgx.Tx, consumer, key string, opts ...driver.ClaimOption) (driver.Entry, error) {
	e, err := s.claimIn(ctx, tx, consumer, key, opts)
	if err != nil {
		return driver.Entry{}, fmt.Errorf("inboxpgx: claim: %w", err)
	}
	return e, nil
}

func (s *Store) claimIn(ctx context.Context, tx pgx.Tx, consumer, key string, opts []driver.ClaimOption) (driver.Entry, error) {
	c, err := driver.NewClaim(consumer, key, opts...)
	if err != nil {
		return driver.Entry{}, err
	}
	if tx == nil {
		return driver.Entry{}, errors.New("tx must not be nil")
	}
	set, err := newClaimSet([]driver.Claim{c})
	if err != nil {
		return driver.Entry{}, err
	}
	if err := s.sql.Detect(ctx, s.runner(tx)); err != nil {
		return driver.Entry{}, err
	}
	var replaced *driver.Horizon // of the key's expired row
	for range maxRounds {
		tag, err := tx.Exec(ctx, s.single.Claim, set.rowArgs(0)...)
		if err != nil {
			return driver.Entry{}, claimError(err)
		}
		if tag.RowsAffected() == 1 {
			behind, err := sqlstore.CheckHorizon(ctx, s.runner(tx), &c, replaced)
			return driver.Entry{Outcome: driver.FirstAttempt, Behind: behind}, claimError(err)
		}
		row := new(sqlstore.Row)
		err = tx.QueryRow(ctx, s.sql.Expand(sqlStoredOne), set.keys[0].Args()...).Scan(row.Dest(nil)...)
		row.MessageKey = key
		switch {
		case errors.Is(err, pgx.ErrNoRows): // It was deleted meanwhile.
		case err != nil:
			return driver.Entry{}, claimError(err)
		case row.Expired:
			h := new(driver.Horizon)
			switch err := tx.QueryRow(ctx, s.sql.Expand(sqlDeleteExpired), set.keyArgs(set.order)...).Scan(sqlstore.HorizonDest(h, &h.Consumer, nil, nil)...); {
			case err == nil:
				replaced = h
			case !errors.Is(err, pgx.ErrNoRows):
				return driver.Entry{}, claimError(err)
			}
		case row.Status != driver.StatusDone:
			return driver.Entry{}, row.LeasedError()
		default:
			return row.Entry(&c), nil
		}
	}
	return driver.Entry{}, errRowsChanging
}

func claimError(err error) error {
	if sqlstore.HasState(err, sqlstore.LockNotAvailable) {
		return fmt.Errorf("%w: %w", driver.ErrInFlight, err)
	}
	return sqlstore.WrapNoSchema(err)
}

// SaveResult implements [driver.Store]. A nil result deletes the stored one.
func (s *Store) SaveResult(ctx context.Context, tx pgx.Tx, consumer, key string, result []byte, opts ...driver.ClaimOption) error {
	if err := s.saveResult(ctx, tx, consumer, key, result, opts); err != nil {
		return fmt.Errorf("inboxpgx: save result: %w", err)
	}
	return nil
}

func (s *Store) saveResult(ctx context.Context, tx pgx.Tx, consumer, key string, result []byte, opts []driver.ClaimOption) error {
	c, err := driver.NewClaim(consumer, key, opts...)
	if err != nil {
		return err
	}
	if tx == nil {
		return errors.New("tx must not be nil")
	}
	st := sqlstore.SetResult(sqlstore.StoredKey(c.Key), result)
	tag, err := tx.Exec(ctx, s.sql.Expand(st.SQL), st.Args...)
	if err != nil {
		return claimError(err)
	}
	if tag.RowsAffected() == 0 {
		return driver.ErrNotFound
	}
	return nil
}
