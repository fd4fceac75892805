package ackafter_test

import (
	"database/sql"
	"net/http"
	"testing"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

func senderWith(sender webhook.Sender) webhook.Verifier {
	sender.Proof = webhook.HMAC{Header: "Stripe-Signature", Prefix: "v1=", TimestampPrefix: "t=", Signed: "{timestamp}.{body}"}
	return must(webhook.NewVerifier(sender, "whsec_test"))
}

func (p process) hook(name string, verifier webhook.Verifier, cfg ackafter.WebhookConfig) http.Handler {
	in := inbox.Config{}
	if cfg.Inbox != nil {
		in = *cfg.Inbox
	}
	in.Worker = p.name
	cfg.Inbox = &in
	return p.Webhook(name, verifier, book, &cfg)
}

// mountChanged stands in docs/webhook-senders.md.
func mountChanged(app *ackafter.App[*sql.Tx], mux *http.ServeMux, verifier webhook.Verifier, onEvent inbox.Handler[*sql.Tx]) error {
	key, previous, err := webhook.ChangedID("shop", verifier, keyfunc.JSON("id"))
	if err != nil {
		return err
	}
	mux.Handle("/webhooks/shop", app.Webhook("shop", verifier, onEvent, &ackafter.WebhookConfig{
		Key:   key,
		Inbox: &inbox.Config{PreviousKey: previous},
	}))
	return nil
}

func TestChangeOfSenderID(t *testing.T) {
	t.Parallel()
	id, otherID := keyfunc.JSON("id"), keyfunc.BodyHash()
	before, after := senderWith(webhook.Sender{ID: id}), senderWith(webhook.Sender{ID: otherID})
	serves := func(r *rig, verifier webhook.Verifier, cfg ackafter.WebhookConfig) {
		r.Helper()
		r.servedBy(func(p process) http.Handler { return p.hook("shop", verifier, cfg) },
			func(h http.Handler) { r.wantStatus(r.deliver(h, "/shop"), http.StatusOK) })
	}
	rejects := func(r *rig, verifier webhook.Verifier, cfg ackafter.WebhookConfig) {
		r.Helper()
		p := r.newProcess()
		p.hook("shop", verifier, cfg)
		r.rejects(p, "webhook.ChangedID", id.Definition())
	}
	changed := func(endpoint string, old keyfunc.Func) ackafter.WebhookConfig {
		key, previous, err := webhook.ChangedID(endpoint, after, old)
		return ackafter.WebhookConfig{Key: must(key, err), Inbox: &inbox.Config{PreviousKey: previous}}
	}
	var plain ackafter.WebhookConfig
	simulate(t, "is rejected", func(r *rig) {
		serves(r, stripe, plain)
		serves(r, before, plain) // It declares the same id.
		rejects(r, after, plain)
		rejects(r, senderWith(webhook.Sender{NoID: true}), plain)
		rejects(r, must(webhook.GitHub("secret")), plain)
		rejects(r, after, changed("/another/endpoint", id))
		rejects(r, after, changed("shop", keyfunc.JSON("another")))
		serves(r, before, plain)
		r.wantBookings("shop|evt_1")
	})
	simulate(t, "with ChangedID, and a rollback", func(r *rig) {
		serves(r, before, plain)
		serves(r, after, changed("shop", id))
		serves(r, before, plain)
		r.wantBookings("shop|evt_1")
	})
	simulate(t, "as the guide shows", func(r *rig) {
		delivers := func(h http.Handler) { r.wantStatus(r.deliver(h, "/webhooks/shop"), http.StatusOK) }
		r.servedBy(func(p process) http.Handler { return p.hook("shop", before, plain) }, delivers)
		r.servedBy(func(p process) http.Handler {
			mux := http.NewServeMux()
			must(0, mountChanged(p.App, mux, after, book))
			return mux
		}, delivers)
		r.wantBookings("shop|evt_1")
	})
	simulate(t, "is accepted on purpose", func(r *rig) {
		serves(r, before, plain)
		serves(r, after, ackafter.WebhookConfig{Inbox: &inbox.Config{Changes: inbox.Changes{Keys: true}}})
		serves(r, after, plain)
	})
	simulate(t, "is none if the key does not use the id", func(r *rig) {
		serves(r, before, ackafter.WebhookConfig{Key: id})
		serves(r, after, ackafter.WebhookConfig{Key: id})
		r.wantBookings("evt_1")
	})
}

func TestWebhookMovesToItsOwnProcess(t *testing.T) {
	t.Parallel()
	var plain ackafter.WebhookConfig
	delivers := func(r *rig, path string) func(http.Handler) {
		return func(h http.Handler) { r.wantStatus(r.deliver(h, path), http.StatusOK) }
	}
	together := func(p process) http.Handler {
		p.hook("stripe", stripe, plain)
		return p.hook("connect", stripe, plain)
	}
	alone := func(r *rig) {
		p := r.newProcess()
		h := p.hook("connect", stripe, plain)
		defer r.running(p)()
		delivers(r, "/connect")(h)
		r.wantStatus(r.get(p.Probes(), "/readyz"), http.StatusOK)
		r.wantBookings("connect|evt_1 stripe|evt_1")
	}
	start := func(r *rig) {
		r.servedBy(func(p process) http.Handler { return p.hook("stripe", stripe, plain) }, delivers(r, "/stripe"))
	}
	simulate(t, "after both have handled an event", func(r *rig) {
		start(r)
		r.servedBy(together, delivers(r, "/connect"))
		alone(r)
	})
	simulate(t, "before its first event", func(r *rig) {
		start(r)
		r.servedBy(together, func(http.Handler) {})
		alone(r)
	})
	simulate(t, "in the upgrade from a release that has not remembered the other name", func(r *rig) {
		start(r)
		r.servedBy(together, delivers(r, "/connect"))
		r.exec(`delete from inbox_bindings where kind = 'together'`)
		alone(r)
	})
}
