package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

// onRelease9 runs a test on each fixture of version 14, with a service that has not started.
func onRelease9(t *testing.T, test func(*testing.T, *release9Service)) {
	t.Helper()
	onFixtures(t, "v14", func(t *testing.T, term *terminal) { test(t, newRelease9Service(term)) })
}

// release9Service is the App that wrote the fixtures of version 14.
type release9Service struct {
	*storedService
	invoices  *ackafter.Destination[*sql.Tx]
	reminders *ackafter.Job[*sql.Tx, string]
}

func newRelease9Service(term *terminal) *release9Service {
	s := &release9Service{storedService: newStoredService(term)}
	s.invoices = s.app.Destination("invoices", s.publisher("invoices"))
	s.reminders = s.app.Job("reminders", s.remind, &ackafter.JobConfig[string]{Inbox: storedConfig()})

	book := inbox.TakeBack("fix", s.record("unbook"), s.book)
	billing := storedConfig()
	billing.Retention = 75 * 365 * 24 * time.Hour
	billing.Tenant = func(*broker.Message) (string, error) { return "acme", nil }
	s.app.Consume("billing", s.source("billing", "orders"), keyfunc.JSON("id"), book, billing)
	s.app.Consume("ledger", s.source("ledger", "entries"), keyfunc.JSON("id"), book, storedConfig())
	s.app.Pipeline("fulfil", s.source("fulfil", "parcels"), keyfunc.JSON("id"), s.fulfil, &pipeline.Config{Inbox: storedConfig()})

	s.mux.Handle("/hooks", s.webhook(s.app, "partner", &ackafter.WebhookConfig{Inbox: storedConfig()}))
	s.mux.Handle("/payments", s.app.Idempotent("payments", ackafter.SharedKeys, s.pay, &idempotency.Config{Retention: -1}))
	checkout := s.app.Middleware("checkout", ackafter.SharedKeys, &idempotency.Config{Mode: idempotency.Leased})
	s.mux.Handle("/checkout", checkout.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		noError(s.t, pipeline.Do(r.Context(), checkout, s.charge))
		w.WriteHeader(http.StatusCreated)
	})))
	return s
}

func (s *release9Service) remind(_ context.Context, _ *sql.Tx, m *inbox.Message, text string) error {
	s.ran <- "remind " + m.Tenant + "/" + text
	return nil
}

func (s *release9Service) book(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	return errors.Join(s.record("book")(ctx, tx, m), s.invoices.Add(ctx, tx, outbox.Message{Key: []byte(m.MessageKey), Body: m.Body}))
}

func (s *release9Service) fulfil(ctx context.Context, run *pipeline.Run[*sql.Tx], _ *inbox.Message) error {
	parcel, err := run.Tx(ctx, "reserve", func(context.Context, *sql.Tx, pipeline.Step) (map[string]any, error) {
		s.ran <- "reserve"
		return map[string]any{"number": int64(1<<53 + 1)}, nil
	})
	s.ran <- fmt.Sprintf("ship %T %[1]v", parcel["number"])
	return errors.Join(err, s.failure)
}

func (s *release9Service) pay(w http.ResponseWriter, _ *http.Request, _ *sql.Tx) {
	s.ran <- "pay"
	w.WriteHeader(http.StatusCreated)
}

func (s *release9Service) charge(ctx context.Context, run *pipeline.Run[*sql.Tx]) error {
	_, err := run.Call(ctx, "charge", func(context.Context, pipeline.Step) (string, error) {
		s.ran <- "charge"
		return "ch_1", nil
	}, nil)
	return err
}
