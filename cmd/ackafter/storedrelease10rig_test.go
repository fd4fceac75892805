package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

// onRelease10 runs a test on each fixture of version 15, with a service that has not started.
func onRelease10(t *testing.T, test func(*testing.T, *release10Service)) {
	t.Helper()
	onFixtures(t, "v15", func(t *testing.T, term *terminal) {
		s := newRelease10Service(term, "fix")
		s.cron(s.app, "0 6 1 1 *", time.Time{})
		test(t, s)
	})
}

// release10Service is the App that wrote the fixtures of version 15.
type release10Service struct {
	*storedService
	takeBack       string // the name of each handler's take-back
	invoices, mail *ackafter.Destination[*sql.Tx]
	invoice        *ackafter.Job[*sql.Tx, storedTurn]
}

var storedFuture = time.Date(2200, time.January, 2, 0, 0, 0, 0, time.UTC)

type storedTurn struct {
	Tenant, Customer string
	Amount           int
}

func newRelease10Service(term *terminal, takeBack string) *release10Service {
	s := &release10Service{storedService: newStoredService(term), takeBack: takeBack}
	s.invoices = s.app.Destination("invoices", s.publisher("invoices"))
	s.mail = s.app.Destination("mail", s.publisher("mail"))
	s.invoice = s.app.Job("invoice", ackafter.TakeBack(takeBack, s.unbill, s.bill), invoiceConfig(storedConfig()))

	billing := storedConfig()
	billing.Changes.Modules = []string{"example.com/former"}
	s.app.Consume("billing", s.source("billing", "orders"), keyfunc.JSON("id"), inbox.TakeBack(takeBack, s.record("unbook"), s.book), billing)
	s.app.Consume("ledger", s.source("ledger", "entries"), keyfunc.JSON("id"), s.enter, storedConfig())
	s.app.Consume("audit", s.source("audit", "visits"), keyfunc.JSON("id"), inbox.TakeBack(takeBack, nil, s.book), storedConfig())
	s.app.Pipeline("fulfil", s.source("fulfil", "parcels"), keyfunc.JSON("id"),
		inbox.TakeBack(takeBack, inSteps(s.unship), inSteps(s.announce("reserve"), s.ship)), &pipeline.Config{Inbox: storedConfig()})

	s.mux.Handle("/hooks", s.webhook(s.app, "partner", &ackafter.WebhookConfig{Inbox: storedConfig()}))
	s.mux.Handle("/quotes", s.webhook(s.app, "quotes", &ackafter.WebhookConfig{Inbox: storedConfig()}))
	return s
}

func invoiceConfig(cfg *inbox.Config) *ackafter.JobConfig[storedTurn] {
	cfg.Retention = 0
	return &ackafter.JobConfig[storedTurn]{
		Key: keyfunc.JSON("Customer"), Retention: -1, Inbox: cfg,
		Tenant: func(t storedTurn) string { return t.Tenant },
		Lane:   func(t storedTurn) string { return t.Customer },
	}
}

// cron adds the schedule "yearly". Its slots fail from 2026 on while the service has a failure.
func (s *release10Service) cron(app *ackafter.App[*sql.Tx], expression string, from time.Time) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	noError(s.t, err)
	record := func(verb string) func(context.Context, *sql.Tx, time.Time) error {
		return func(_ context.Context, _ *sql.Tx, slot time.Time) error {
			if s.failure != nil && slot.Year() >= 2026 {
				return inbox.RetryAfter(errors.New("the year is still open"), 20*time.Second)
			}
			s.ran <- verb + " " + slot.Format("2006-01-02 15:04 MST")
			return nil
		}
	}
	app.Cron("yearly", expression, berlin, ackafter.CronTakeBack(s.takeBack, record("reopen"), record("close")), &ackafter.CronConfig{From: from, Inbox: storedConfig()})
}

// book adds the job "invoice" for the keys that begin with "J", and two messages for any other.
func (s *release10Service) book(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	if customer, ok := strings.CutPrefix(m.MessageKey, "J"); ok {
		return s.invoice.Add(ctx, tx, storedTurn{"acme", "C" + customer, 100})
	}
	message := outbox.Message{Key: []byte(m.MessageKey), Body: m.Body}
	return errors.Join(s.record("book")(ctx, tx, m), s.invoices.Add(ctx, tx, message), s.mail.Add(ctx, tx, message))
}

// enter sets a timer for the keys that begin with "U".
func (s *release10Service) enter(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	if err := s.record("enter")(ctx, tx, m); err != nil || !strings.HasPrefix(m.MessageKey, "U") {
		return err
	}
	return s.invoice.At(ctx, tx, "acme", "of-"+m.MessageKey, storedFuture, storedTurn{"acme", "C" + m.MessageKey, 100})
}

func (s *release10Service) ship(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	return errors.Join(s.record("ship")(ctx, tx, m), s.invoice.At(ctx, tx, "acme", "parcel", storedFuture, storedTurn{"acme", "CP", 100}))
}

func (s *release10Service) unship(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	_, err := s.invoice.Cancel(ctx, tx, "acme", "parcel")
	return errors.Join(err, s.announce("unship")(ctx, tx, m))
}

func (s *release10Service) bill(ctx context.Context, tx *sql.Tx, m *inbox.Message, t storedTurn) error {
	if err := s.record(fmt.Sprint("bill ", m.Tenant, " ", t.Amount))(ctx, tx, m); err != nil || t.Customer != "C1" {
		return err
	}
	return s.invoices.Add(ctx, tx, outbox.Message{Key: []byte(t.Customer), Body: []byte("due")})
}

func (s *release10Service) unbill(ctx context.Context, tx *sql.Tx, m *inbox.Message, t storedTurn) error {
	return s.record(fmt.Sprint("unbill ", m.Tenant, " ", t.Amount))(ctx, tx, m)
}

// announce is record without its failure.
func (s *release10Service) announce(verb string) inbox.Handler[*sql.Tx] {
	return func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
		s.ran <- verb + " " + m.MessageKey
		return nil
	}
}
