package ackafter_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

// A broker delivers one event twice, and the handler books it once.
func Example() {
	store, closeStore := openStore()
	defer closeStore()
	orders := memory.New("orders", nil)
	paid := &broker.Message{Body: []byte(`{"eventId":"e1","cents":995}`)}
	orders.Publish(paid, paid)

	app := must(ackafter.New(store, quiet))
	openOrders := func(context.Context) (broker.Source, error) { return orders.Source(), nil }
	book := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		fmt.Println("booking", m.MessageKey)
		_, err := tx.ExecContext(ctx, `insert into bookings values (?)`, m.MessageKey)
		return err
	}
	app.Consume("ledger", openOrders, keyfunc.JSON("eventId"), book, nil)

	ctx, stop := context.WithCancel(context.Background())
	go func() {
		_ = orders.Drained(ctx)
		stop()
	}()
	fmt.Println(app.Run(ctx), orders.Stats().Acked, "acks")
	// Output:
	// booking e1
	// <nil> 2 acks
}

// A retry gets the stored response, and another customer with the same key gets one of their own.
func ExampleApp_Idempotent() {
	store, closeStore := openStore()
	defer closeStore()
	app := must(ackafter.New(store, quiet))
	customerOf := func(r *http.Request) (string, error) { return r.Header.Get("Customer"), nil } // as a gateway has authenticated it
	pay := func(w http.ResponseWriter, r *http.Request, tx *sql.Tx) {
		var id int
		if err := tx.QueryRowContext(r.Context(), `insert into bookings values ('payment') returning rowid`).Scan(&id); err != nil {
			http.Error(w, "try again", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, "payment ", id)
	}
	payments := app.Idempotent("api", customerOf, pay, nil)

	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- app.Run(ctx) }()
	for _, customer := range []string{"alice", "alice", "bob"} {
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/payments", strings.NewReader(`{"cents":995}`))
		r.Header.Set("Idempotency-Key", "1")
		r.Header.Set("Customer", customer)
		w := httptest.NewRecorder()
		payments.ServeHTTP(w, r)
		fmt.Println(customer, "gets", w.Body)
	}
	stop()
	fmt.Println(<-ended)
	// Output:
	// alice gets payment 1
	// alice gets payment 1
	// bob gets payment 2
	// <nil>
}

// Run reports all mistakes together, and starts nothing.
func ExampleApp_Run() {
	store, closeStore := openStore()
	defer closeStore()
	app := must(ackafter.New(store, quiet))
	app.Destination("receipts", nil)
	app.Idempotent("api", nil, func(http.ResponseWriter, *http.Request, *sql.Tx) {}, nil)
	fmt.Println(app.Run(context.Background()))
	// Output:
	// ackafter: destination "receipts": open: must not be nil
	// idempotent endpoint "api": caller: must not be nil, or callers could get each other's responses; pass ackafter.SharedKeys if they may
}

var quiet = &ackafter.Config{Logger: slog.New(slog.DiscardHandler)}

// openStore returns a store on a temporary SQLite file that has the table bookings.
func openStore() (store *inboxsql.Store, closeStore func()) {
	folder := must(os.MkdirTemp("", "ackafter"))
	db := must(sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(folder, "shop.db"))))
	store = must(inboxsql.New(db))
	must(0, store.Migrate(context.Background()))
	must(db.ExecContext(context.Background(), `create table bookings (event text)`))
	return store, func() {
		_ = db.Close()
		_ = os.RemoveAll(folder)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
