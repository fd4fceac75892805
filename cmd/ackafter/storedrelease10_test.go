package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/webhook"
)

// The expectations of this file are those of testdata/compat/README.md.

// resume starts the service, and waits for the work that the fixture has left. It returns the outbox's messages by their keys,
// the last of each.
func (s *release10Service) resume() map[string]*broker.Message {
	s.t.Helper()
	unsent := s.number("count(*) from inbox_outbox where destination in ('invoices', 'mail')")
	s.launch(s.app)
	s.await("count(*) from inbox_instances where stopped = 0 and consumer in ('billing', 'ledger', 'fulfil', 'yearly', 'audit')", 5)
	var slots, others, want []string
	for year := 2026; time.Date(year, time.January, 1, 5, 0, 0, 0, time.UTC).Before(time.Now()); year++ {
		want = append(want, fmt.Sprint("close ", year, "-01-01 06:00 CET"))
	}
	for range len(want) + 2 {
		if run := receiveSoon(s.t, s.ran); strings.HasPrefix(run, "close") {
			slots = append(slots, run)
		} else {
			others = append(others, run)
		}
	}
	if slices.Sort(others); !slices.Equal(slots, want) || !slices.Equal(others, []string{"bill acme 100 CS", "enter E-dead"}) {
		s.t.Fatalf("the handlers ran for %q and %q", slots, others)
	}
	sent := map[string]*broker.Message{}
	for range unsent {
		m := receiveSoon(s.t, s.sent)
		if _, isResent := m.Headers.Get("ackafter-resent"); isResent || sent[string(m.Key)] == nil {
			sent[string(m.Key)] = m
		}
	}
	s.await("count(*) from inbox_outbox", 0)
	return sent
}

// repairOf returns the stored repair of a consumer.
func (s *release10Service) repairOf(consumer string) *repair {
	return &repair{ledger: s.ledger, id: s.value("select distinct repair_id from inbox_repair_keys where consumer = '" + consumer + "'")}
}

// plan plans a repair with the take-back "fix" of all that was handled so far.
func (s *release10Service) plan(args ...string) output {
	return s.operate(slices.Concat([]string{"repair", "plan"}, args,
		[]string{"--take-back", "fix", "--handled-from", "2027-01-01T00:00:00Z", "--handled-to", nextMoment()})...)
}

func TestStoredRelease10KeyedJobs(t *testing.T) {
	t.Parallel()
	onRelease10(t, func(t *testing.T, s *release10Service) {
		firstID, _ := s.resume()["C1"].Headers.Get(outbox.HeaderID)
		s.commit(func(ctx context.Context, tx *sql.Tx) {
			noError(t, s.invoice.Add(ctx, tx, storedTurn{"acme", "C1", 100}, storedTurn{"acme", "C0", 200}))
		})
		s.await("count(*) from inbox_outbox", 0)
		s.wantTexts("select message_key from inbox_parked where reason = 'conflict'", "C0")
		s.wantRuns()

		o := s.plan("invoice")
		o.expect(t, exitOK, "to repair: 2 keys")
		(&repair{ledger: s.ledger, id: plannedID(o)}).mustRun(2, "--resend", "invoices")
		s.wantRuns("unbill acme 100 C0", "bill acme 100 C0", "unbill acme 100 C1", "bill acme 100 C1")
		if id, _ := receiveSoon(t, s.sent).Headers.Get(outbox.HeaderID); string(id) != string(firstID) {
			t.Errorf("after the repair the outbox id is %s, want %s", id, firstID)
		}
	})
}

func TestStoredRelease10Causes(t *testing.T) {
	t.Parallel()
	onRelease10(t, func(t *testing.T, s *release10Service) {
		for search, job := range map[string]string{"J1": "C1", "J-dead": "C-dead", "T0": "C0", "CT": "T1"} {
			if o := s.operate("show", search); !strings.Contains(o.stdout, job) {
				t.Errorf("show %s lacks %s:\n%s%s", search, job, o.stdout, o.stderr)
			}
		}
		for _, cause := range []string{"J1", "J-dead"} {
			s.operate("forget", cause, "--consumer", "billing", "--note", "request", "--yes").expect(t, exitOK)
		}
		s.wantTexts("select message_key from inbox where consumer = 'invoice' and job_args is not null", "C0")
		s.wantRows(0, "consumer = 'invoice'", "inbox_parked")

		s.operate("forget", "--undo", "U2", "--consumer", "ledger", "--note", "why", "--yes").expect(t, exitOK, "1 unpublished")
		s.commit(func(ctx context.Context, tx *sql.Tx) {
			if canceled, err := s.invoice.Cancel(ctx, tx, "acme", "T1"); !canceled || err != nil {
				t.Errorf("Cancel returned %v, %v", canceled, err)
			}
		})
		s.wantRows(0, "true", "inbox_scheduled")
	})
}

func TestStoredRelease10Schedule(t *testing.T) {
	t.Parallel()
	onRelease10(t, func(t *testing.T, s *release10Service) {
		s.operate("stats").expect(t, exitOK, "0 6 1 1 *", "0 7 1 1 *", "Europe/Berlin")
		s.resume()
		o := s.operate("repair", "plan", "yearly", "--take-back", "fix", "--worker", "fixture",
			"--handled-from", "2027-01-01T00:00:00Z", "--handled-to", s.beforeResume().Format(time.RFC3339Nano))
		o.expect(t, exitOK, "to repair: 2 keys")
		(&repair{ledger: s.ledger, id: plannedID(o)}).mustRun(2, "--resend", "none")
		s.wantRuns("reopen 2024-01-01 06:00 CET", "close 2024-01-01 06:00 CET", "reopen 2025-01-01 06:00 CET", "close 2025-01-01 06:00 CET")
	})
}

// beforeResume returns a time between the fixture's slots and those that have run since.
func (s *release10Service) beforeResume() time.Time {
	row, err := s.store.Lookup(s.t.Context(), inbox.Key{Consumer: "yearly", MessageKey: "2025-01-01T05:00:00Z"})
	noError(s.t, err)
	return row.ProcessedAt.Add(time.Second)
}

func TestStoredRelease10Repairs(t *testing.T) {
	t.Parallel()
	onRelease10(t, func(t *testing.T, s *release10Service) {
		if _, isResent := s.resume()["R1"].Headers.Get("ackafter-resent"); !isResent {
			t.Error("no message of R1 is marked as resent")
		}
		s.repairOf("billing").mustRun(2)
		s.wantRuns("unbook R-dead", "book R-dead")
		s.await("count(*) from inbox_outbox", 0)
		if len(s.sent) != 1 {
			t.Errorf("the repair has sent %d messages, want the one for invoices", len(s.sent))
		}
		s.plan("billing", s.file(orderInLane("F1", "F1", 5)), "--lanes", "broker-key").expect(t, exitNotFound, "2 keys: the handler already had")

		s.repairOf("audit").mustRun(1)
		s.wantRuns("book V-dead")
		s.await("count(*) from inbox_outbox", 0)
		if len(s.sent) != 3 {
			t.Errorf("the repair with --sent-nothing has sent %d messages, want 2", len(s.sent)-1)
		}

		s.repairOf("ledger").mustRun(1, "--resend", "job:invoice")
		s.wantRuns("enter U1")
		s.wantTexts("select job_key from inbox_scheduled", "CT", "CU1", "CU2")

		s.operate("dead", "retry", "--all", "--consumer", "fulfil").expect(t, exitOK)
		s.wantRuns("ship P-dead")
		s.await("count(*) from inbox_repair_keys where consumer = 'fulfil'", 0)
		s.wantRows(1, "job_key = 'CP'", "inbox_scheduled")

		s.queues["ledger"].Publish(storedEntry("E3", 2, ""))
		s.wantRuns("enter E3")
	})
}

func TestStoredRelease10Registrations(t *testing.T) {
	t.Parallel()
	onRelease10(t, func(t *testing.T, s *release10Service) {
		for name, contradict := range map[string]func(*ackafter.App[*sql.Tx]){
			"expression": func(app *ackafter.App[*sql.Tx]) { s.cron(app, "0 8 1 1 *", time.Time{}) },
			"event id": func(app *ackafter.App[*sql.Tx]) {
				other, err := webhook.NewVerifier(webhook.Sender{Proof: signedToken, ID: keyfunc.JSON("token")}, formsToken)
				noError(t, err)
				app.Webhook("partner", other, s.record("event"), &ackafter.WebhookConfig{Inbox: ofAnotherProcess()})
			},
			"tenant": func(app *ackafter.App[*sql.Tx]) {
				cfg := invoiceConfig(ofAnotherProcess())
				cfg.Tenant = nil
				app.Job("invoice", s.bill, cfg)
			},
		} {
			app := s.newApp()
			contradict(app)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := app.Run(ctx); !errors.Is(err, inbox.ErrRegistration) {
				t.Errorf("another %s: Run returned %v, want an ErrRegistration", name, err)
			}
			cancel()
		}

		// A test has no module, so it cannot start as another service.
		stored, err := s.store.Bindings(t.Context(), driver.Registrant{Consumer: "billing"})
		noError(t, err)
		for _, want := range []driver.Binding{{Kind: driver.BindsModule, Name: "example.com/billing"}, {Kind: driver.BindsSharedWith, Name: "example.com/former"}} {
			if !slices.ContainsFunc(stored, func(b driver.StoredBinding) bool { return b.Binding == want }) {
				t.Errorf("billing lacks the binding %+v", want)
			}
		}

		app := s.newApp()
		s.cron(app, "0 7 1 1 *", time.Date(2126, time.January, 1, 0, 0, 0, 0, time.UTC))
		s.mux = http.NewServeMux()
		s.mux.Handle("/hooks", s.webhook(app, "quotes", &ackafter.WebhookConfig{Inbox: ofAnotherProcess()}))
		s.launch(app)
		receiveSoon(t, s.ran) // A slot shows that the App has started.
		s.wantOutcome("t1", "W1", "first_attempt")
	})
}

func TestStoredRelease10ReadingTime(t *testing.T) {
	t.Parallel()
	onRelease10(t, func(t *testing.T, s *release10Service) {
		start := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
		for enough, want := range map[time.Duration]time.Time{3 * time.Hour: start, 3*time.Hour + time.Second: {}} {
			got, err := s.store.AddReading(t.Context(), "partner", start.Add(time.Hour), start.Add(3*time.Hour), enough)
			if err != nil || !got.Equal(want) {
				t.Errorf("for %s, AddReading returned %v, %v, want %v", enough, got, err, want)
			}
		}
	})
}
