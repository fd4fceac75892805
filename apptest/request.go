package apptest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
	"strings"

	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/internal/applink"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/webhook"
)

// This file sends HTTP requests to the App's endpoints. The type Harness is declared in harness.go.

// idHeaders are the headers in which the senders of package webhook put an event's id, unless the id is in the body.
var idHeaders = []string{"Webhook-Id", "X-GitHub-Delivery", "X-Shopify-Webhook-Id"}

// Post sends a POST request with an Idempotency-Key, as [Harness.Do] does. body is a string, a []byte, or any other
// value, which is encoded as JSON. The Content-Type is always that of JSON.
func (h *Harness) Post(path, key string, body any) *httptest.ResponseRecorder {
	h.t.Helper()
	r, err := h.newPost(path, body)
	h.must("Post", err)
	r.Header.Set(idempotency.HeaderKey, key)
	response, err := h.exchange(&request{original: r})
	h.must("Post", err)
	return response
}

// Webhook signs an event with the verifier of the webhook at path, and sends it as [Harness.Do] does. body is as for
// Post. id is the event's id for Standard Webhooks, GitHub and Shopify. Leave it empty if the id is in the body, as
// with Stripe.
//
// It ends the test if the request reaches no webhook of the App, or if webhook.Sign cannot sign it. If a sender needs other
// headers, call webhook.Sign and Do.
func (h *Harness) Webhook(path, id string, body any) *httptest.ResponseRecorder {
	h.t.Helper()
	r, err := h.newPost(path, body)
	h.must("Webhook", err)
	for _, name := range idHeaders {
		if id != "" {
			r.Header.Set(name, id)
		}
	}
	response, err := h.exchange(&request{original: r, sign: true})
	h.must("Webhook", err)
	return response
}

// Do sends a request to the endpoints that wire has mounted, waits as Wait does, and returns the response, whatever its
// status is. Make r with httptest.NewRequest. Do reads its body. A panic of the endpoint ends the test.
func (h *Harness) Do(r *http.Request) *httptest.ResponseRecorder {
	h.t.Helper()
	response, err := h.exchange(&request{original: r})
	h.must("Do", err)
	return response
}

func (h *Harness) newPost(path string, value any) (*http.Request, error) {
	if !strings.HasPrefix(path, "/") {
		return nil, fmt.Errorf("the path %q must begin with a slash", path)
	}
	body, err := bodyOf(value)
	r := httptest.NewRequestWithContext(h.ctx, http.MethodPost, path, bytes.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	return r, err
}

// request is an HTTP request with a buffered body, so that it can be sent twice.
type request struct {
	original *http.Request
	body     []byte // exchange reads it from original
	sign     bool   // sign it with the verifier of the webhook that it reaches
}

func (r *request) String() string { return r.original.Method + " " + r.original.URL.Path }

// exchange sends a request to an idle App, repeats it if its keys were stored, and waits until the App is idle again.
func (h *Harness) exchange(r *request) (_ *httptest.ResponseRecorder, err error) {
	if r.original == nil {
		return nil, errors.New("the request must not be nil")
	}
	if r.original.Body != nil {
		if r.body, err = io.ReadAll(r.original.Body); err != nil {
			return nil, fmt.Errorf("read the body: %w", err)
		}
	}
	if err := h.settle(); err != nil {
		return nil, err
	}
	response, first, err := h.send(r)
	if err == nil {
		err = h.repeatRequest(r, first)
	}
	if err == nil {
		err = h.settle()
	}
	return response, err
}

// send serves a request in a goroutine, so that a handler that hangs cannot keep the test from failing.
func (h *Harness) send(r *request) (*httptest.ResponseRecorder, *trip, error) {
	limit, cancel := h.limited()
	defer cancel()
	ctx, trip := newTrip(applink.WithClock(r.original.Context(), h.Now))
	trip.sign = r.sign
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	sent := r.original.Clone(ctx)
	sent.Body = io.NopCloser(bytes.NewReader(r.body))
	response := httptest.NewRecorder()
	done := make(chan error, 1)
	h.goroutines.Go(func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil {
				done <- fmt.Errorf("%s: panic: %v\n%s", r, p, debug.Stack())
			}
		}()
		h.mux.ServeHTTP(response, sent)
	})
	select {
	case err := <-done:
		if err == nil && trip.sign {
			err = fmt.Errorf("%s has reached no webhook of the App: the response is %d %q", r, response.Code, response.Body)
		}
		return response, trip, errors.Join(err, trip.signErr)
	case <-limit.Done():
		return nil, nil, stillBusy(append(h.link.runningHandlers(), r.String()+" has no response"))
	}
}

// Signing wraps a webhook's endpoint, and signs the requests of Harness.Webhook there. They cannot be signed earlier,
// because only the router knows which endpoint, and so which verifier, a path leads to. Signing also hides the values
// of the request's context from the handler, because a stored event would lack them.
func (*link) Signing(verifier webhook.Verifier, endpoint http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if trip := tripOf(r.Context()); trip != nil && trip.sign {
			trip.sign = false
			trip.signErr = webhook.Sign(r, verifier)
		}
		endpoint.ServeHTTP(w, r.WithContext(handling.HideRequestValues(r.Context())))
	})
}
