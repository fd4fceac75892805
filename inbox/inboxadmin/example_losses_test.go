package inboxadmin_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

// Dismiss the reports of a failover once the lost messages have come again. This database has lost none.
func ExampleAdmin_DismissLosses() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "inboxadmin")
	must(err)
	defer func() { must(os.RemoveAll(dir)) }()
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(dir, "shop.db")))
	must(err)
	defer func() { must(db.Close()) }()
	store, err := inboxsql.New(db)
	must(err)
	must(store.Migrate(ctx))

	// The consumer has run before.
	handle := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("order"), handle, &inbox.Config{Logger: slog.New(slog.DiscardHandler)})
	must(err)
	_, err = consumer.Process(ctx, &broker.Message{Body: []byte(`{"order":"4711"}`)})
	must(err)

	admin, err := inboxadmin.New(store, db, nil)
	must(err)
	dismissed, err := admin.As("jo", "the sender has repeated them").DismissLosses(ctx, "billing")
	must(err)
	fmt.Println("dismissed:", len(dismissed))
	// Output:
	// dismissed: 0
}
