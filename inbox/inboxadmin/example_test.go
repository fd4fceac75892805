package inboxadmin_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

// Find out what happened to an order, and retry its dead letter.
func Example() {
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

	// Order 4711 has become a dead letter.
	handle := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("order"), handle, &inbox.Config{Logger: slog.New(slog.DiscardHandler)})
	must(err)
	_, err = consumer.Park(ctx, &broker.Message{Body: []byte(`{"order":"4711"}`)}, inbox.Permanent(errors.New("the currency is missing")))
	must(err)

	// With inboxpgx: inboxadmin.New(store, stdlib.OpenDBFromPool(pool), nil).
	admin, err := inboxadmin.New(store, db, nil)
	must(err)

	found, err := admin.Search(ctx, inboxadmin.SearchRequest{Text: "47"})
	must(err)
	fmt.Println("found:", found.Keys[0].MessageKey)

	history, err := admin.History(ctx, inboxadmin.KeyFilter{MessageKey: "4711"})
	must(err)
	dead := history.Parked[0]
	fmt.Printf("%s: %s, %s\n", dead.Consumer, dead.State, dead.Error)

	// Retry every dead letter that failed in the same way.
	result, err := admin.Apply(ctx, inboxadmin.BulkRequest{
		Action: inboxadmin.Retry,
		Filter: inboxadmin.ParkedFilter{State: inboxadmin.ParkedDead, Failure: dead.Failure},
	})
	must(err)
	fmt.Println("retried:", result.Count)

	stats, err := admin.Stats(ctx, "billing")
	must(err)
	fmt.Println("dead:", stats.Consumers[0].Dead, "due:", stats.Consumers[0].Retry)
	// Output:
	// found: 4711
	// billing: dead, the currency is missing
	// retried: 1
	// dead: 0 due: 1
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
