package main

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// event is the body of a request, a webhook or a message. Other services publish events to the topic too.
type event struct {
	Type    string `json:"eventType"`
	OrderID string `json:"orderId"`
	Cents   int64  `json:"cents"`
}

func (e event) valid() bool { return e.OrderID != "" && len(e.OrderID) <= 100 && e.Cents > 0 }

// payWithin is how long an order waits for its payment.
const payWithin = 15 * time.Minute

var errInvalid = errors.New("orderId must have 1 to 100 bytes, and cents must be positive")

var (
	eventKey  = keyfunc.JSON("orderId", "eventType")
	eventType = keyfunc.JSON("eventType")
)

// handlers has what the shop's handlers share.
type handlers struct {
	dialect
	events *ackafter.Destination[*sql.Tx]
	expiry *ackafter.Job[*sql.Tx, event]
}

// customerOf returns the customer whom a gateway in front of the shop has authenticated. Without a gateway, the shop
// has only one customer.
func customerOf(r *http.Request) (string, error) {
	return cmp.Or(r.Header.Get("X-Customer"), "demo"), nil
}

// routes has the ledger's handlers. Its filter drops all other types, such as "placed".
func (d dialect) routes() inbox.Routes[*sql.Tx] {
	return inbox.Routes[*sql.Tx]{"paid": inbox.JSON(d.bookPayment), "refunded": inbox.JSON(d.bookRefund), "": nil} // The ledger ignores all other types.
}

// publish adds e to the outbox. The events of one order keep their order.
func (h *handlers) publish(ctx context.Context, tx *sql.Tx, e event) error {
	body, err := json.Marshal(e)
	if err != nil {
		return err
	}
	return h.events.Add(ctx, tx, outbox.Message{Key: []byte(e.OrderID), Body: body})
}

// placeOrder runs once for each Idempotency-Key of a customer.
func (h *handlers) placeOrder(w http.ResponseWriter, r *http.Request, tx *sql.Tx) {
	var e event
	if err := json.NewDecoder(r.Body).Decode(&e); err != nil || !e.valid() {
		http.Error(w, "the body must be JSON: "+errInvalid.Error(), http.StatusBadRequest)
		return
	}
	e.Type = "placed"
	customer, err := customerOf(r)
	if err == nil {
		_, err = tx.ExecContext(r.Context(), h.sql("insert into orders (order_id, cents, customer) values ($1, $2, $3)"), e.OrderID, e.Cents, customer)
	}
	if err == nil {
		err = h.publish(r.Context(), tx, e)
	}
	if err == nil {
		err = h.expiry.After(r.Context(), tx, "", e.OrderID, payWithin, e) // A payment names no customer, so the timer has no tenant.
	}
	if err != nil {
		http.Error(w, "try again", http.StatusServiceUnavailable) // The middleware rolls back.
		return
	}
	w.WriteHeader(http.StatusCreated)
}

// takePayment runs once for each webhook event of the payment provider.
func (h *handlers) takePayment(ctx context.Context, tx *sql.Tx, _ *inbox.Message, e event) error {
	if !e.valid() {
		return inbox.Permanent(errInvalid)
	}
	if _, err := tx.ExecContext(ctx, h.sql("insert into payments (order_id, cents) values ($1, $2)"), e.OrderID, e.Cents); err != nil {
		return err
	}
	if _, err := h.expiry.Cancel(ctx, tx, "", e.OrderID); err != nil {
		return err
	}
	e.Type = "paid"
	return h.publish(ctx, tx, e)
}

// expire announces that an order was not paid in time. It checks that, because a timer that is due cannot be canceled.
// A later payment is still booked, and a real shop would refund it.
func (h *handlers) expire(ctx context.Context, tx *sql.Tx, _ *inbox.Message, e event) error {
	var paid bool
	if err := tx.QueryRowContext(ctx, h.sql("select exists (select 1 from payments where order_id = $1)"), e.OrderID).Scan(&paid); err != nil || paid {
		return err
	}
	e.Type = "expired"
	return h.publish(ctx, tx, e)
}

func (d dialect) bookPayment(ctx context.Context, tx *sql.Tx, _ *inbox.Message, e event) error {
	return d.book(ctx, tx, e, e.Cents)
}

func (d dialect) bookRefund(ctx context.Context, tx *sql.Tx, _ *inbox.Message, e event) error {
	return d.book(ctx, tx, e, -e.Cents)
}

// book fails for an order that the shop does not know yet, so the consumer tries again later.
func (d dialect) book(ctx context.Context, tx *sql.Tx, e event, cents int64) error {
	if !e.valid() {
		return inbox.Permanent(errInvalid)
	}
	var known bool
	if err := tx.QueryRowContext(ctx, d.sql("select exists (select 1 from orders where order_id = $1)"), e.OrderID).Scan(&known); err != nil {
		return err
	}
	if !known {
		return errors.New("the order is unknown")
	}
	_, err := tx.ExecContext(ctx, d.sql("insert into ledger (order_id, event, cents) values ($1, $2, $3)"), e.OrderID, e.Type, cents)
	return err
}
