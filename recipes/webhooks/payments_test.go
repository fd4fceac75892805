package webhooks_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/recipes/webhooks"
	"github.com/ackafter/ackafter/webhook"
)

// A customer sees the signed fields of these gateways, and chooses some of their values.

func TestMoMoFailedPaymentIsNotCredited(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["MoMo"], false)
	for _, name := range []string{`resultCode\ud800`, `resultCode\udc00x`, `resultCode\ud800\u0041`, "resultCode\xff", "RESULTCODE"} {
		e.post("", strings.Replace(moMo(e.deliver("1"), 51), "resultCode", name, 1), headers(), "401")
	}
	e.wantRows("effects", 0)
}

func TestMoMoSignatureOfTwoOrders(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["MoMo"], false)
	d := e.deliver("A")
	d.note = "x&orderId=B&orderInfo=x"
	paid := moMo(d, 0)
	shifted := strings.NewReplacer(`"orderId":"A"`, `"orderId":"B"`, d.note, "x", "công.", "công.&orderId=A&orderInfo=x").Replace(paid)
	for range 2 {
		e.post("", shifted, headers(), "200 dead")
		e.post("", paid, headers(), "200 dead")
	}
	e.wantRows("inbox_parked", 2)
	e.wantRows("effects", 0)
	e.send(e.deliver("B"), "200 first_attempt")
}

func TestAdyenReferenceWithColon(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Adyen"], false)
	body, h := e.request(e.deliver("1"))
	e.post("", strings.NewReplacer(`"Shop"`, `"Shop:order"`, `"order:7"`, `"7"`).Replace(body), h, "200 dead")
	e.post("", body, h, "200 first_attempt")
	e.wantRows("effects", 1)
}

func TestVNPayReplyCodes(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["VNPay"], false)
	quiet := slog.New(slog.DiscardHandler)
	var failure error
	consumer := must(inbox.New(must(inboxsql.New(e.db)), "vnpay", webhook.Key(), func(context.Context, *sql.Tx, *inbox.Message) error {
		return failure
	}, &inbox.Config{Logger: quiet}))
	handler := must(webhook.Handler(consumer, must(webhooks.VNPay(e.secretOf(0))), &webhook.Config{Endpoint: "vnpay", Logger: quiet}))
	forged := e.deliver("5")
	forged.secret = "other"
	for i, step := range []struct {
		delivery delivery
		failure  error
		want     string
	}{
		{e.deliver("1"), nil, "00"},
		{e.deliver("1"), nil, "02"},
		{e.deliver("2"), inbox.Permanent(webhooks.ErrVNPayUnknownOrder), "01"},
		{e.deliver("2"), inbox.Permanent(webhooks.ErrVNPayUnknownOrder), "01"},
		{e.deliver("3"), inbox.Permanent(fmt.Errorf("order 3: %w", webhooks.ErrVNPayWrongAmount)), "04"},
		{e.deliver("4"), errors.New("not now"), "99"},
		{e.deliver("4"), inbox.Permanent(errors.New("never")), "99"},
		{e.deliver("4"), nil, "00"},
		{forged, nil, "97"},
	} {
		failure = step.failure
		query, h := e.request(step.delivery)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, e.proxied("", query, h))
		var reply struct {
			Code string `json:"RspCode"`
		}
		if err := json.Unmarshal(w.Body.Bytes(), &reply); err != nil || w.Code != http.StatusOK || reply.Code != step.want {
			t.Errorf("step %d: %d %s, want the code %s", i, w.Code, w.Body, step.want)
		}
	}
	e.wantRows("inbox_parked", 2)
}

func TestZaloPayCallsAgainAfterAnOutage(t *testing.T) {
	t.Parallel()
	s := senders["ZaloPay"]
	s.replies = map[string]string{"503": `{"return_code":0,"return_message":"try again"}`}
	e := newEndpoint(t, s, false)
	if err := e.db.Close(); err != nil {
		t.Fatal(err)
	}
	e.send(e.deliver("1"), "503")
}
