package bench

import (
	"context"
	"database/sql"
	"encoding/json"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/orders"
)

// openSQL opens a database/sql pool that is configured like the job's.
func openSQL(j *job) *sql.DB {
	config := j.pool.Config()
	db := stdlib.OpenDB(*config.ConnConfig)
	db.SetMaxOpenConns(int(config.MaxConns))
	db.SetMaxIdleConns(int(config.MaxConns))
	return db
}

func bookSQL(ctx context.Context, tx *sql.Tx, _ *inbox.Message, e orders.Event) error {
	_, err := tx.ExecContext(ctx, insertBooking, e.OrderID, e.EventType, e.Amount, e.Customer)
	return err
}

// consumeSQL runs ackafter on inboxsql.
func consumeSQL(batchSize int) func(context.Context, *job) error {
	return func(ctx context.Context, j *job) error {
		db := openSQL(j)
		defer func() { _ = db.Close() }()
		store, err := inboxsql.New(db) //nolint:contextcheck // It knows this driver and asks the database nothing.
		if err != nil {
			return err
		}
		return consume(ctx, j, batchSize, func(c *inbox.Config) (*inbox.Consumer[*sql.Tx], error) {
			return inbox.New(store, consumerName, byOrder, inbox.JSON(bookSQL), c)
		})
	}
}

// consumeSQLByHand is the hand-written loop on database/sql.
func consumeSQLByHand(ctx context.Context, j *job) error {
	db := openSQL(j)
	defer func() { _ = db.Close() }()
	return readByHand(ctx, j, func(ctx context.Context, body []byte) error {
		var e orders.Event
		if err := json.Unmarshal(body, &e); err != nil {
			return err
		}
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		result, err := tx.ExecContext(ctx, insertKey, consumerName, e.OrderID+"/"+e.EventType)
		if err != nil {
			return err
		}
		n, err := result.RowsAffected()
		if err == nil && n == 1 {
			err = bookSQL(ctx, tx, nil, e)
		}
		if err != nil {
			return err
		}
		return tx.Commit()
	})
}
