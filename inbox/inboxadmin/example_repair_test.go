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

// Let one tenant's order run again, and then give the consumer a new name.
func Example_repair() {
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
	admin, err := inboxadmin.New(store, db, nil)
	must(err)

	// deliver gives order 77 of two tenants to a consumer.
	deliver := func(name string) {
		handle := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
		consumer, err := inbox.New(store, name, keyfunc.JSON("order"), handle, &inbox.Config{
			Logger: slog.New(slog.DiscardHandler),
			Tenant: func(m *broker.Message) (string, error) { return string(m.Key), nil },
		})
		must(err)
		for _, tenant := range []string{"acme", "globex"} {
			r, err := consumer.Process(ctx, &broker.Message{Key: []byte(tenant), Body: []byte(`{"order":"77"}`)})
			must(err)
			fmt.Println(name, tenant, r.Outcome)
		}
	}
	deliver("billing")

	undone, err := admin.Undo(ctx, inboxadmin.UndoRequest{Consumer: "billing", Tenant: "acme", MessageKeys: []string{"77"}})
	must(err)
	fmt.Println("undone:", undone.Keys)
	deliver("billing")

	// Process records no stop, so the caller must confirm it.
	moved, err := admin.RenameConsumer(ctx, inboxadmin.RenameRequest{From: "billing", To: "charges", Stopped: true})
	must(err)
	fmt.Println("moved:", moved.Keys)
	deliver("charges")
	// Output:
	// billing acme first_attempt
	// billing globex first_attempt
	// undone: 1
	// billing acme first_attempt
	// billing globex replay
	// moved: 2
	// charges acme replay
	// charges globex replay
}
