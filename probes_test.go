package ackafter_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
)

func TestHealthFailsWithoutTheDatabaseOfAnEndpoint(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	payments := app.Idempotent("api", customerOf, pay, nil)
	r.start(app)
	r.wantStatus(r.post(payments, "/pay", "ann"), http.StatusCreated)
	r.wantStatus(r.get(app.Probes(), "/health"), http.StatusOK)
	must(0, r.db.Close())
	r.wantStatus(r.get(app.Probes(), "/readyz"), http.StatusServiceUnavailable)
	r.wantStatus(r.get(app.Probes(), "/health"), http.StatusServiceUnavailable)
	r.wantStatus(r.get(app.Probes(), "/livez"), http.StatusOK)
}

type disconnectedSource struct{ broker.Source }

func (disconnectedSource) Health() error { return errors.New("the broker is down") }

func TestBrokerOfAFurtherSourceAffectsOnlyHealth(t *testing.T) {
	t.Parallel()
	queue, _ := queueOf("events")
	for name, open := range map[string]ackafter.Opener{
		"down at the start": brokerIsDown[broker.Source],
		"down later":        func(context.Context) (broker.Source, error) { return disconnectedSource{queue.Source()}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			app := r.newApp()
			app.Webhook("stripe", stripe, book, nil)
			app.AlsoConsume("stripe", open)
			r.start(app)
			r.eventually("/health names only the source", func() bool {
				return strings.Contains(r.get(app.Probes(), "/health"), `"problems":["stripe: a source is failing"]`)
			})
			r.wantStatus(r.get(app.Probes(), "/readyz"), http.StatusOK)
		})
	}
}
