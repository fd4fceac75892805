package webhook_test

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

func TestDocsQuoteTestedCode(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../docs/webhooks.md", "docs_test.go", "example_test.go", "../integration_test/app/httpguide_test.go", "../requestvalues_test.go")
	testenv.RequireDocCode(t, "../docs/webhook-senders.md", "docs_test.go", "../registration_event_test.go", "move_test.go", "../recipes/webhooks/paddle.go")
}

func mountStripe(mux *http.ServeMux, store inbox.Store[*sql.Tx], handler inbox.Handler[*sql.Tx], secret string) (*inbox.Consumer[*sql.Tx], error) {
	consumer, err := inbox.New(store, "payments", webhook.Key(), handler, nil)
	if err != nil {
		return nil, err
	}
	verifier, err := webhook.Stripe(secret)
	if err != nil {
		return nil, err
	}
	endpoint, err := webhook.Handler(consumer, verifier, &webhook.Config{Endpoint: "/webhooks/stripe"})
	if err != nil {
		return nil, err
	}
	mux.Handle("/webhooks/stripe", endpoint)
	return consumer, nil
}

func TestDocsSetup(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	mux := http.NewServeMux()
	if _, err := mountStripe(mux, s.store(), func(context.Context, *sql.Tx, *inbox.Message) error { return nil }, secret); err != nil {
		t.Fatal(err)
	}
	s.want(s.post(mux, "/webhooks/stripe", charged(2)), "200 first_attempt")
	s.want(s.post(mux, "/webhooks/stripe", charged(1)), "200 replay")
}

// Shopify names the topic only in a header. The third request is a captured one under a new id.
func TestDocsKeyFromBody(t *testing.T) {
	t.Parallel()
	key := keyfunc.Join(keyfunc.Header("X-Shopify-Topic"), keyfunc.BodyHash())
	s := newShop(t, nil, inbox.Config{})
	var err error
	s.consumer, err = inbox.New(s.store(), "billing", key, func(context.Context, *sql.Tx, *inbox.Message) error { return nil }, &inbox.Config{Logger: quiet})
	must(err)
	verifier, err := webhook.Shopify(secret)
	must(err)
	endpoint := s.endpoint(webhook.Shopify, webhook.Config{})
	send := func(topic, id string) answer {
		request := jsonRequest(t.Context(), `{"id":1}`, "X-Shopify-Topic", topic, "X-Shopify-Webhook-Id", id)
		must(webhook.Sign(request, verifier))
		return serve(endpoint, request)
	}
	s.want(send("orders/create", "1"), "200 first_attempt")
	s.want(send("orders/paid", "2"), "200 first_attempt")
	s.want(send("orders/paid", "3"), "200 replay")
}

// Stripe's two subscriptions differ in their query and their secret. Either copy of an event can be first.
func TestDocsStripeVersionChange(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	secrets := map[string]string{"old": secret, "new": "whsec_of_the_new_endpoint"}
	verifier, err := webhook.Stripe(secrets["old"], secrets["new"])
	must(err)
	endpoint, err := webhook.Handler(s.consumer, verifier, &webhook.Config{SeveralPaths: true, Logger: quiet})
	must(err)
	send := func(id, version string) answer {
		body := fmt.Sprintf(`{"id":%q,"api_version":%q}`, id, version)
		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/stripe?version="+version, strings.NewReader(body))
		signer, err := webhook.Stripe(secrets[version])
		must(err)
		must(webhook.Sign(request, signer))
		return serve(endpoint, request)
	}
	s.want(send("evt_1", "old"), "200 first_attempt")
	s.want(send("evt_1", "new"), "200 conflict")
	s.want(send("evt_2", "new"), "200 first_attempt")
	s.want(send("evt_2", "old"), "200 conflict")
	s.holds(2, 2, 2)
}

func TestDocsSign(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := newShop(t, nil, inbox.Config{})
	verifier, err := webhook.Stripe(secret)
	must(err)
	endpoint := s.stripe(webhook.Config{})
	request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/webhooks/stripe", strings.NewReader(`{"id":"evt_1"}`))
	if err := webhook.Sign(request, verifier); err != nil {
		t.Fatal(err)
	}
	response := httptest.NewRecorder()
	endpoint.ServeHTTP(response, request)
	if response.Code != http.StatusOK {
		t.Error(response)
	}
	s.holds(1, 1, 0)
}
