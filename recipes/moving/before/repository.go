package wallet

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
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

// Deposit books d unless it has been handled.
func (a *Accounts) Deposit(ctx context.Context, d Deposit) error {
	err := pgx.BeginFunc(ctx, a.Pool, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, "insert into handled_events (id) values ($1) on conflict do nothing", d.ID)
		if err != nil || tag.RowsAffected() == 0 {
			return err
		}
		if _, err := tx.Exec(ctx, "insert into ledger (event_id, account, cents) values ($1, $2, $3)", d.ID, d.Account, d.Cents); err != nil {
			return err
		}
		_, err = tx.Exec(ctx, "update accounts set cents = cents + $2 where id = $1", d.Account, d.Cents)
		return err
	})
	if err != nil {
		return err
	}
	return a.Evict(ctx, d.Account)
}

// Balance returns the cents in an account.
func (a *Accounts) Balance(ctx context.Context, account string) (cents int64, err error) {
	err = a.Pool.QueryRow(ctx, "select cents from accounts where id = $1", account).Scan(&cents)
	return cents, err
}
