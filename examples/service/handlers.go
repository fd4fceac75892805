package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/outbox"
)

// The tables have no unique constraint, so a write that happened twice would show.
const tables = `
create table if not exists ledger (order_id text not null, cents bigint not null);
create table if not exists stripe_events (body jsonb not null);
create table if not exists payments (customer text not null, order_id text not null, cents bigint not null)`

type shop struct {
	receipts *ackafter.Destination[pgx.Tx]
}

type order struct {
	OrderID string `json:"orderId"`
	Cents   int64  `json:"cents"`
}

func (s shop) book(ctx context.Context, tx pgx.Tx, m *inbox.Message, o order) error {
	if _, err := tx.Exec(ctx, `insert into ledger values ($1, $2)`, o.OrderID, o.Cents); err != nil {
		return err
	}
	return s.receipts.Add(ctx, tx, outbox.Message{Key: []byte(o.OrderID), Body: m.Body})
}

func (s shop) onStripe(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	_, err := tx.Exec(ctx, `insert into stripe_events values ($1)`, m.Body)
	return err
}

// customerOf trusts the name in the request. A real service returns the account that it has authenticated.
func customerOf(r *http.Request) (string, error) {
	name, _, ok := r.BasicAuth()
	if !ok {
		return "", errors.New("the request has no user")
	}
	return name, nil
}

func (s shop) pay(w http.ResponseWriter, r *http.Request, tx pgx.Tx) {
	var o order
	if err := json.NewDecoder(r.Body).Decode(&o); err != nil {
		http.Error(w, "the body must be an order in JSON", http.StatusBadRequest)
		return
	}
	customer, _ := customerOf(r)
	if _, err := tx.Exec(r.Context(), `insert into payments values ($1, $2, $3)`, customer, o.OrderID, o.Cents); err != nil {
		http.Error(w, "try again", http.StatusServiceUnavailable) // A status of 400 or above rolls back.
		return
	}
	w.WriteHeader(http.StatusCreated)
}
