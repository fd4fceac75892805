package inboxadmin_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

// Pause a consumer during a partner's maintenance, and resume it early.
func ExampleAdmin_Pause() {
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
	_, err = admin.Pause(ctx, "billing", time.Hour, "jo: the bank is down for maintenance")
	must(err)

	stats, err := admin.Stats(ctx, "")
	must(err)
	for _, p := range stats.Pauses {
		fmt.Printf("%s: %s for %v (%s)\n", p.Consumer, p.Reason, p.Until.Sub(p.Since).Round(time.Minute), p.Note)
	}

	wasPaused, err := admin.Resume(ctx, "billing")
	must(err)
	fmt.Println("resumed:", wasPaused)
	// Output:
	// billing: operator for 1h0m0s (jo: the bank is down for maintenance)
	// resumed: true
}
