package ackafter_test

import (
	"context"
	"database/sql"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/apptest"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

func TestGuideToTheOutbox(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "docs/outbox.md", "outboxguide_test.go", "integration_test/relay/outboxopen_test.go")
	db, store := apptest.SQLite(t, `create table charges (order_id text); create table ledger (cause text)`)
	book := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		cause, _ := m.Headers.Get(outbox.HeaderCause)
		_, err := tx.ExecContext(ctx, `insert into ledger values ($1)`, string(cause))
		return err
	}
	var brokers []string // The harness opens no broker.
	var openCharges ackafter.Opener
	h := apptest.New(t, store, func(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
		openEvents := func(ctx context.Context) (broker.Publisher, error) {
			return kafka.OpenPublisher(ctx, brokers, "events", nil)
		}
		events := app.Destination("events", openEvents)
		charge := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			if _, err := tx.ExecContext(ctx, `insert into charges (order_id) values ($1)`, m.MessageKey); err != nil {
				return err
			}
			return events.Add(ctx, tx, outbox.Message{Key: []byte(m.MessageKey), Body: m.Body})
		}
		app.Consume("billing", nil, keyfunc.JSON("orderId"), charge, nil)
		app.Consume("ledger", openCharges, outbox.KeyFunc(), book, nil)
		return nil
	})
	h.Connect("events", "ledger")
	h.Deliver("billing", `{"orderId":"A1"}`, `{"orderId":"A1"}`)

	var rows string
	must(0, db.QueryRowContext(t.Context(), `select group_concat(order_id || ' ' || cause) from charges, ledger`).Scan(&rows))
	if rows != "A1 A1" {
		t.Errorf("the charges and their bookings are %q, want one of each for A1", rows)
	}
}

func TestGuideToScheduledMessages(t *testing.T) {
	t.Parallel()
	db, store := apptest.SQLite(t)
	var reminders *ackafter.Destination[*sql.Tx]
	h := apptest.New(t, store, func(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
		reminders = app.Destination("reminders", nil)
		return nil
	})
	ctx := t.Context()
	var ids []string
	tx := must(db.BeginTx(ctx, nil))
	for range 2 {
		id, err := reminders.ScheduleAfter(ctx, tx, 24*time.Hour, outbox.Message{Tenant: "acme", Key: []byte("A1")})
		ids = append(ids, must(id, err))
	}
	must(0, tx.Commit())

	id := ids[0]
	tx = must(db.BeginTx(ctx, nil))
	canceled, err := reminders.Cancel(ctx, tx, "acme", id)
	if !must(canceled, err) {
		t.Error("the message was not canceled")
	}
	must(0, tx.Commit())

	h.Advance(23 * time.Hour)
	if early := h.Published("reminders"); len(early) > 0 {
		t.Errorf("%d messages were sent early", len(early))
	}
	h.Advance(2 * time.Hour)
	var sent []string
	for _, m := range h.Published("reminders") {
		sentID, _ := m.Headers.Get(outbox.HeaderID)
		sent = append(sent, string(sentID))
	}
	if !slices.Equal(sent, ids[1:]) {
		t.Errorf("sent %q, want %q", sent, ids[1:])
	}
}

// Each database has a random identity, so two of them send equal ids only if the setting overrides it.
func TestGuideToTheIdentity(t *testing.T) {
	t.Parallel()
	sentID := func() string {
		_, store := apptest.SQLite(t)
		app, err := ackafter.New(store, &ackafter.Config{Outbox: &outbox.Config{Identity: "warehouse-berlin"}})
		must(0, err)
		orders := memory.New("orders", nil)
		published := memory.New("events", nil)
		orders.Publish(&broker.Message{Body: []byte(`{"eventId":"A1"}`), Time: time.Now().Truncate(24 * time.Hour)})
		events := app.Destination("events", func(context.Context) (broker.Publisher, error) { return published.Publisher(), nil })
		app.Consume("billing", func(context.Context) (broker.Source, error) { return orders.Source(), nil }, eventID,
			func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
				return events.Add(ctx, tx, outbox.Message{Body: m.Body})
			}, nil)

		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		ended := make(chan error, 1)
		go func() { ended <- app.Run(ctx) }()
		received, err := published.Source().Receive(ctx, 1)
		stop()
		must(0, <-ended)
		id, _ := must(received, err)[0].Message.Headers.Get(outbox.HeaderID)
		return string(id)
	}
	if first, second := sentID(), sentID(); first == "" || first != second {
		t.Errorf("the ids are %q and %q, want the same", first, second)
	}
}
