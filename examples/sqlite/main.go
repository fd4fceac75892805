// Command sqlite is the smallest program with an inbox. It needs no server, and keeps its data in shop.db.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

func main() {
	if err := run(context.Background(), "shop.db"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, file string) error {
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(file))
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	store, err := inboxsql.New(db)
	if err != nil {
		return err
	}
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	if _, err := db.ExecContext(ctx, `create table if not exists charges (event text)`); err != nil {
		return err
	}
	charge := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		_, err := tx.ExecContext(ctx, `insert into charges values (?)`, m.MessageKey)
		return err
	}
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("orderId", "eventType"), charge, nil)
	if err != nil {
		return err
	}
	for range 2 {
		result, err := consumer.Process(ctx, &broker.Message{Body: []byte(`{"orderId":"A1","eventType":"paid"}`)})
		if err != nil {
			return err
		}
		fmt.Println(result.Outcome)
	}
	return nil
}
