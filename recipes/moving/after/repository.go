package wallet

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
)

// Deposit is the event that the service consumes.
type Deposit struct {
	ID      string `json:"id"`
	Account string `json:"account"`
	Cents   int64  `json:"cents"`
}

// Accounts is the repository of balances and their ledger.
type Accounts struct {
	Pool *pgxpool.Pool
	// Evict removes an account from the cache.
	Evict func(ctx context.Context, account string) error
}

type txKey struct{}

// WithTx makes the repositories use tx.
func WithTx(ctx context.Context, tx pgx.Tx) context.Context {
	return context.WithValue(ctx, txKey{}, tx)
}

// database has the methods that the repositories use, of both the pool and a transaction.
type database interface {
	Begin(ctx context.Context) (pgx.Tx, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

func (a *Accounts) db(ctx context.Context) database {
	if tx, ok := ctx.Value(txKey{}).(pgx.Tx); ok {
		return tx
	}
	return a.Pool
}

// Deposit books d.
func (a *Accounts) Deposit(ctx context.Context, d Deposit) error {
	err := pgx.BeginFunc(ctx, a.db(ctx), func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into ledger (event_id, account, cents) values ($1, $2, $3)", d.ID, d.Account, d.Cents); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "update accounts set cents = cents + $2 where id = $1", d.Account, d.Cents)
		return err
	})
	if err != nil {
		return err
	}
	evict := func(ctx context.Context) error { return a.Evict(ctx, d.Account) }
	if err := inbox.AfterCommit(ctx, evict); !errors.Is(err, inbox.ErrNoHandler) {
		return err
	}
	return evict(ctx) // Outside a handler, the repository's own commit was the real one.
}

// Balance returns the cents in an account.
func (a *Accounts) Balance(ctx context.Context, account string) (cents int64, err error) {
	err = a.db(ctx).QueryRow(ctx, "select cents from accounts where id = $1", account).Scan(&cents)
	return cents, err
}
