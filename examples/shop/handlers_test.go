package main

import (
	"database/sql"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/inbox/inboxtest"
	"github.com/ackafter/ackafter/keyfunc"
)

var quiet = &inbox.Config{Logger: slog.New(slog.DiscardHandler)}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newDatabase returns a database with the order A1.
func newDatabase(t *testing.T) (*sql.DB, *inboxsql.Store) {
	t.Helper()
	db, store, err := openDatabase(t.Context(), config{database: filepath.Join(t.TempDir(), "shop.db"), pool: 10})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	must(db.ExecContext(t.Context(), "insert into orders values ('A1', 995, 'demo')"))
	return db, store
}

// number returns a function that runs a query for one number.
func number(t *testing.T, db *sql.DB, query string) func() any {
	return func() any {
		var n int
		if err := db.QueryRowContext(t.Context(), query).Scan(&n); err != nil {
			t.Error(err)
		}
		return n
	}
}

func message(body string) *broker.Message { return &broker.Message{Body: []byte(body)} }

func TestLedger(t *testing.T) {
	t.Parallel()
	db, store := newDatabase(t)
	ledger := must(inbox.New(store, "ledger", eventKey, inbox.Router(eventType, dialect{}.routes()), quiet))
	balance := number(t, db, "select coalesce(sum(cents), 0) from ledger")

	inboxtest.Once(t, ledger, message(`{"orderId":"A1","eventType":"paid","cents":995}`), balance)
	inboxtest.Once(t, ledger, message(`{"orderId":"A1","eventType":"refunded","cents":95}`), balance)
	inboxtest.Conflict(t, ledger, message(`{"orderId":"A1","eventType":"paid","cents":1}`), balance)
	if err := inboxtest.RolledBack(t, ledger, store, message(`{"orderId":"A2","eventType":"paid","cents":1}`), balance); inbox.IsPermanent(err) {
		t.Errorf("the payment of an unknown order is not retried: %v", err)
	}
	if got := balance(); got != 900 {
		t.Errorf("the balance is %v, want 900", got)
	}
}

func TestTakePayment(t *testing.T) {
	t.Parallel()
	db, store := newDatabase(t)
	_, openPublisher := openers(config{})
	app := must(ackafter.New(store, nil))
	h := &handlers{events: app.Destination("events", openPublisher)}
	h.expiry = app.Job("expiry", h.expire, nil)
	payments := must(inbox.New(store, "payments", keyfunc.JSON("orderId"), inbox.JSON(h.takePayment), quiet))
	rows := number(t, db, "select (select count(*) from payments) + (select count(*) from inbox_outbox)")

	inboxtest.Once(t, payments, message(`{"orderId":"A1","cents":995}`), rows)
	if err := inboxtest.RolledBack(t, payments, store, message(`{"orderId":"A2","cents":0}`), rows); !errors.Is(err, errInvalid) {
		t.Errorf("a payment of nothing: %v", err)
	}
	if got := rows(); got != 2 {
		t.Errorf("%v rows, want a payment and its event", got)
	}
}
