package inboxadmin_test

import (
	"context"
	"database/sql"
	"errors"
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

// Correct a typo in a dead letter, and read who did it.
func ExampleAdmin_Correct() {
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

	handle := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("order"), handle, &inbox.Config{Logger: slog.New(slog.DiscardHandler)})
	must(err)
	_, err = consumer.Park(ctx, &broker.Message{Body: []byte(`{"order":"4711","currency":"EURO"}`)}, inbox.Permanent(errors.New("no such currency")))
	must(err)

	admin, err := inboxadmin.New(store, db, nil)
	must(err)
	dead, err := admin.GetParked(ctx, 1)
	must(err)
	must(admin.As("jo", "typo").Correct(ctx, dead, []byte(`{"order":"4711","currency":"EUR"}`)))

	actions, err := admin.Actions(ctx, inboxadmin.ActionFilter{Key: dead.Key})
	must(err)
	for _, a := range actions {
		fmt.Printf("%s by %s after %q: %s\n", a.Action, a.User, a.Error, a.Original)
	}
	// Output:
	// correct by jo after "no such currency": {"order":"4711","currency":"EURO"}
}
