package main

import (
	"slices"
	"testing"
	"time"

	"github.com/ackafter/ackafter/apptest"
)

var testConfig = config{secret: "whsec_c2VjcmV0IG9mIHRoZSBzaG9wJ3MgdGVzdHM="}

func TestPaidInTime(t *testing.T) {
	t.Parallel()
	db, store := apptest.SQLite(t, tables)
	h := apptest.New(t, store, testConfig.wire)
	h.Connect("events", "ledger")
	h.Post("/orders", "key-1", `{"orderId":"A1","cents":995}`)
	h.Advance(14 * time.Minute)
	h.Webhook("/webhooks/payments", "evt_1", `{"orderId":"A1","cents":995}`)
	h.Advance(time.Hour)
	got := apptest.Decode[event](t, h.Published("events"))
	if want := []event{{"placed", "A1", 995}, {"paid", "A1", 995}}; !slices.Equal(got, want) {
		t.Errorf("published %v, want %v", got, want)
	}
	var cents int
	if err := db.QueryRowContext(t.Context(), "select sum(cents) from ledger").Scan(&cents); err != nil || cents != 995 {
		t.Errorf("the ledger has %d cents (%v), want 995", cents, err)
	}
}

func TestExpired(t *testing.T) {
	t.Parallel()
	_, store := apptest.SQLite(t, tables)
	h := apptest.New(t, store, testConfig.wire)
	h.Post("/orders", "key-1", `{"orderId":"A1","cents":995}`)
	h.Advance(15 * time.Minute)
	got := apptest.Decode[event](t, h.Published("events"))
	if want := []event{{"placed", "A1", 995}, {"expired", "A1", 995}}; !slices.Equal(got, want) {
		t.Errorf("published %v, want %v", got, want)
	}
}

// The payment finds no timer to cancel, as when the timer is due already.
func TestPaidOrderDoesNotExpire(t *testing.T) {
	t.Parallel()
	_, store := apptest.SQLite(t, tables)
	h := apptest.New(t, store, testConfig.wire)
	h.Webhook("/webhooks/payments", "evt_1", `{"orderId":"A1","cents":995}`)
	h.Post("/orders", "key-1", `{"orderId":"A1","cents":995}`)
	h.Advance(time.Hour)
	got := apptest.Decode[event](t, h.Published("events"))
	if want := []event{{"paid", "A1", 995}, {"placed", "A1", 995}}; !slices.Equal(got, want) {
		t.Errorf("published %v, want %v", got, want)
	}
}

func TestEachCustomerGetsAStatementEveryNight(t *testing.T) {
	t.Parallel()
	db, store := apptest.SQLite(t, tables, "insert into orders values ('A1', 995, 'ann'), ('A2', 5, 'ann'), ('B1', 20, 'bob')")
	h := apptest.New(t, store, testConfig.wire)
	h.Advance(40 * 24 * time.Hour)
	var statements, days, cents int
	err := db.QueryRowContext(t.Context(), "select count(*), count(distinct day), sum(cents) from statements").Scan(&statements, &days, &cents)
	if err != nil || statements != 2*40 || days != 40 || cents != 40*1020 {
		t.Errorf("%d statements on %d days, of %d cents (%v)", statements, days, cents, err)
	}
}
