package inboxsql_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/migrations"
)

// Consumers purge by themselves. A program that only claims keys in transactions of
// its own calls Purge now and then, until nothing is left. What was forgotten is known
// by its horizon.
func ExampleStore_Purge() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "inbox")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir) //nolint:errcheck // A temporary directory.
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(dir, "orders.db")))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	script, err := migrations.Script(migrations.SQLite())
	if err != nil {
		log.Fatal(err)
	}
	if _, err := db.ExecContext(ctx, script); err != nil {
		log.Fatal(err)
	}
	store, err := inboxsql.New(db)
	if err != nil {
		log.Fatal(err)
	}
	claim := func(m *broker.Message) {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			log.Fatal(err)
		}
		entry, err := store.Claim(ctx, tx, "billing", m.ID, inbox.WithMessage(m), inbox.WithRetention(time.Millisecond))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(entry.Outcome, "behind the horizon:", entry.Behind != nil)
		if err := tx.Commit(); err != nil {
			log.Fatal(err)
		}
	}
	m := &broker.Message{ID: "order-1", Source: "kafka:orders/0", Position: broker.At(41)}
	claim(m)
	<-time.After(20 * time.Millisecond) // Its window is over.

	deleted := 0
	for left := true; left; {
		// A grace is not needed here: nobody else writes.
		step, err := store.Purge(ctx, inbox.PurgeRequest{Limit: 1000})
		if err != nil {
			log.Fatal(err)
		}
		deleted, left = deleted+step.Deleted, step.Left
	}
	fmt.Println("deleted:", deleted)
	claim(m)
	// Output:
	// first_attempt behind the horizon: false
	// deleted: 1
	// first_attempt behind the horizon: true
}
