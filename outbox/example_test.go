package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// bill charges each order and announces it, until ctx ends.
func bill(ctx context.Context, store *inboxsql.Store, orders broker.Source, invoices broker.Publisher) error {
	box, err := outbox.New(store, nil) // any store of the inbox; nil = defaults
	if err != nil {
		return err
	}
	charge := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		if _, err := tx.ExecContext(ctx, `insert into charges (order_id) values ($1)`, m.MessageKey); err != nil {
			return err
		}
		return box.Add(ctx, tx, outbox.Message{Destination: "events", Key: []byte(m.MessageKey), Body: m.Body})
	}
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("orderId"), charge, nil)
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx) // if one Run fails, stop the other
	relayed := make(chan error, 1)
	go func() {
		defer stop()
		relayed <- box.Run(ctx, map[string]broker.Publisher{"events": invoices})
	}()
	err = consumer.Run(ctx, orders)
	stop()
	return errors.Join(err, <-relayed)
}

// A handler adds a message, the relay publishes it, and another consumer handles it once.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	dir, err := os.MkdirTemp("", "outbox-example-")
	check(err)
	defer func() { _ = os.RemoveAll(dir) }()
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(dir, "shop.db")))
	check(err)
	defer func() { _ = db.Close() }()
	store, err := inboxsql.New(db)
	check(err)
	check(store.Migrate(ctx))
	_, err = db.ExecContext(ctx, `create table charges (order_id text)`)
	check(err)

	orders, invoices := memory.New("orders", nil), memory.New("invoices", nil)
	orders.Publish(&broker.Message{Body: []byte(`{"orderId":"A1"}`)})
	billed := make(chan error, 1)
	go func() { billed <- bill(ctx, store, orders.Source(), invoices.Publisher()) }()

	book := func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
		cause, _ := m.Headers.Get(outbox.HeaderCause)
		fmt.Printf("%s, caused by %s\n", m.Body, cause)
		stop()
		return nil
	}
	ledger, err := inbox.New(store, "ledger", outbox.KeyFunc(), book, nil)
	check(err)
	check(ledger.Run(ctx, invoices.Source()))
	check(<-billed)
	// Output: {"orderId":"A1"}, caused by A1
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
