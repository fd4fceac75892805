package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
)

// firstOrder has the richest history: a failed attempt, duplicates and a conflict.
const firstOrder = 4711

// event is the body of a message.
type event struct {
	OrderID  int    `json:"orderId,omitempty"`
	Type     string `json:"eventType"`
	Cents    int    `json:"cents"`
	Currency string `json:"currency"`
	Postcode string `json:"postcode"`
}

// every selects one order in n. It begins with one of the ten after firstOrder, so that each kind of
// trouble shows in the first seconds.
func every(n, order int) bool { return (order-firstOrder)%n == 1+n%10 }

// traffic publishes the events of the shop.
type traffic struct{ orders, payments, parcels *memory.Queue }

func newTraffic() traffic {
	return traffic{memory.New("orders", nil), memory.New("payments", nil), memory.New("parcels", nil)}
}

// run places 1.2 to 6.8 orders a second, in waves, until ctx is canceled. An order has four messages or more.
func (t traffic) run(ctx context.Context) {
	start := time.Now()
	for order := firstOrder; ; order++ {
		t.place(order)
		seconds := time.Since(start).Seconds()
		rate := 4 + 2*math.Sin(seconds/17) + 0.8*math.Cos(seconds/5)
		next := time.After(time.Duration(float64(time.Second) / rate))
		// The consumers share SQLite's one writer. A slow machine gets fewer orders, so that none of them starves.
		if errors.Join(t.orders.Drained(ctx), t.payments.Drained(ctx), t.parcels.Drained(ctx)) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-next:
		}
	}
}

// place publishes the events of one order.
func (t traffic) place(order int) {
	e := event{OrderID: order, Cents: 995 + order*37%190*100, Currency: "EUR", Postcode: strconv.Itoa(10115 + order*53%80000)}
	switch {
	case every(101, order):
		e.Currency = "CHF"
	case every(213, order):
		e.Postcode = ""
	}
	t.orders.Publish(e.message("placed"))
	t.payments.Publish(e.message("paid"))
	t.parcels.Publish(e.message("packed"), e.message("shipped"))
	if order == firstOrder || every(12, order) { // The producer sends duplicates.
		t.payments.Publish(e.message("paid"), e.message("paid"))
		t.parcels.Publish(e.message("shipped"))
	}
	if order == firstOrder || every(258, order) { // The same key with another amount is a conflict.
		e.Cents += 500
		t.payments.Publish(e.message("paid"))
	}
	if every(405, order) { // A message without an order has no key.
		e.OrderID = 0
		t.payments.Publish(e.message("refunded"))
	}
}

// message returns e as an event of a type. The events of an order share a lane and a trace.
func (e event) message(eventType string) *broker.Message {
	e.Type = eventType
	body, _ := json.Marshal(e) // Numbers and strings cannot fail.
	key := []byte(strconv.Itoa(e.OrderID))
	trace, span := sha256.Sum256(key), sha256.Sum256(body)
	return &broker.Message{Key: key, Body: body, Headers: broker.Headers{
		{Name: "traceparent", Value: fmt.Appendf(nil, "00-%x-%x-01", trace[:16], span[:8])},
	}}
}
