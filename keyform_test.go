package ackafter_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/webhook"
)

func (r *rig) handMadeWebhook(endpoint string) http.Handler {
	consumer := must(inbox.New(r.store, "stripe", webhook.Key(), book, &inbox.Config{Logger: r.logger()}))
	return must(webhook.Handler(consumer, stripe, &webhook.Config{Endpoint: endpoint, Logger: r.logger()}))
}

func (r *rig) handMadeAPI(tenant func(*http.Request) (string, error)) http.Handler {
	keys := must(idempotency.New(r.store, "api", &idempotency.Config{Tenant: tenant, Logger: r.logger()}))
	return keys.Handler(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		pay(w, request, must(keys.Tx(request.Context())))
	}))
}

func TestAppRejectsStoredKeysOfAnotherForm(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.wantStatus(r.deliver(r.handMadeWebhook(""), "/webhooks/stripe"), http.StatusOK)
	r.wantStatus(r.post(r.handMadeAPI(nil), "/pay", "ann"), http.StatusCreated)
	const once = "/webhooks/stripe|evt_1 ann/pay"

	app := r.newApp()
	hook := app.Webhook("stripe", stripe, book, nil)
	r.fails(app, `set webhook.Config.Endpoint to "/webhooks/stripe"`, "ChangedKeys")
	r.wantStatus(r.deliver(hook, "/webhooks/stripe"), http.StatusServiceUnavailable)
	app = r.newApp()
	payments := app.Idempotent("api", customerOf, pay, nil)
	r.fails(app, "pass ackafter.SharedKeys")
	r.wantStatus(r.post(payments, "/pay", "ann"), http.StatusServiceUnavailable)
	r.wantBookings(once)

	// The advice keeps the keys.
	app = r.newApp()
	hook = app.Webhook("stripe", stripe, book, &ackafter.WebhookConfig{HTTP: &webhook.Config{Endpoint: "/webhooks/stripe"}})
	payments = app.Idempotent("api", ackafter.SharedKeys, pay, nil)
	stop := r.start(app)
	r.wantStatus(r.deliver(hook, "/webhooks/stripe"), http.StatusOK)
	r.wantStatus(r.post(payments, "/pay", "ann"), http.StatusCreated)
	stop()
	r.wantBookings(once)
	if strings.Contains(r.logged(), "form of the keys") {
		t.Errorf("a warning without a change:\n%s", r.logged())
	}

	app = r.newApp("api")
	payments = app.Idempotent("api", customerOf, pay, nil)
	r.start(app)
	r.wantStatus(r.post(payments, "/pay", "bob"), http.StatusCreated)
	r.wantBookings(once + " bob/pay")
}

func TestExpiredKeysOfAnotherFormDoNotCount(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.wantStatus(r.post(r.handMadeAPI(nil), "/pay", "ann"), http.StatusCreated)
	must(r.db.ExecContext(t.Context(), `update inbox set expires_at = processed_at`))
	app := r.newApp()
	payments := app.Idempotent("api", customerOf, pay, nil)
	r.start(app)
	r.wantStatus(r.post(payments, "/pay", "bob"), http.StatusCreated)
}

func TestHandMadeEndpointsWarnOfTheKeysOfAnApp(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	hook := app.Webhook("stripe", stripe, book, nil)
	payments := app.Idempotent("api", customerOf, pay, nil)
	stop := r.start(app)
	r.wantStatus(r.deliver(hook, "/webhooks/stripe"), http.StatusOK)
	r.wantStatus(r.post(payments, "/pay", "ann"), http.StatusCreated)
	stop()

	r.deliver(r.handMadeWebhook("stripe"), "/webhooks/stripe")
	r.post(r.handMadeAPI(customerOf), "/pay", "ann")
	r.wantBookings("ann/pay stripe|evt_1")
	if strings.Contains(r.logged(), "form of the keys") {
		t.Errorf("a warning without a change:\n%s", r.logged())
	}
	r.deliver(r.handMadeWebhook(""), "/webhooks/stripe")
	r.post(r.handMadeAPI(nil), "/pay", "ann")
	r.has(r.logged(), `webhook: the form of the keys has changed`, `set webhook.Config.Endpoint to \"stripe\"`, "idempotency: the form of the keys has changed", "use the Tenant function")
}
