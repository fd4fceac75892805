package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/webhook"
)

// The expectations of this file are those of testdata/compat/README.md.

const (
	release9OwnID = "019b8d7e-1c00-7000-8000-000000000001"
	release9Trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
)

// resume starts the service, and waits for the pending job and the due timer. It returns the waiting messages by their keys.
func (s *release9Service) resume() map[string]*broker.Message {
	s.t.Helper()
	s.launch(s.app)
	s.await("count(*) from inbox_instances where stopped = 0 and consumer in ('billing', 'ledger')", 2) // A repair needs their reports.
	s.wantRuns("remind /pending", "remind acme/due")
	sent := map[string]*broker.Message{}
	for range 7 {
		m := receiveSoon(s.t, s.sent)
		sent[string(m.Key)] = m
	}
	return sent
}

func TestStoredRelease9Registrations(t *testing.T) {
	t.Parallel()
	consume := func(name, group, topic string, hasTenants bool) func(*release9Service, *ackafter.App[*sql.Tx]) {
		return func(s *release9Service, app *ackafter.App[*sql.Tx]) {
			cfg := ofAnotherProcess()
			if hasTenants {
				cfg.Tenant = func(*broker.Message) (string, error) { return "acme", nil }
			}
			app.Consume(name, s.source(group, topic), keyfunc.JSON("id"), s.record("book"), cfg)
		}
	}
	for name, contradict := range map[string]func(*release9Service, *ackafter.App[*sql.Tx]){
		"group":   consume("mail", "billing", "refunds", true),
		"topic":   consume("charges", "charges", "orders", true),
		"tenants": consume("billing", "billing", "orders", false),
		"target":  func(s *release9Service, app *ackafter.App[*sql.Tx]) { app.Destination("invoices", s.publisher("mail")) },
		"endpoint": func(s *release9Service, app *ackafter.App[*sql.Tx]) {
			s.webhook(app, "partner", &ackafter.WebhookConfig{HTTP: &webhook.Config{Endpoint: "other"}, Inbox: ofAnotherProcess()})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onRelease9(t, func(t *testing.T, s *release9Service) {
				app := s.newApp()
				contradict(s, app)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := app.Run(ctx); !errors.Is(err, inbox.ErrRegistration) {
					t.Errorf("Run returned %v, want an ErrRegistration", err)
				}
			})
		})
	}
}

// Only a request shows its route, so a renamed webhook fails then. "quotes" has started before, but is still a new name.
func TestStoredRelease9Route(t *testing.T) {
	t.Parallel()
	onRelease9(t, func(t *testing.T, s *release9Service) {
		app := s.newApp()
		s.mux = http.NewServeMux()
		s.mux.Handle("/hooks", s.webhook(app, "quotes", &ackafter.WebhookConfig{Inbox: ofAnotherProcess()}))
		app.Job("reminders", s.remind, &ackafter.JobConfig[string]{Inbox: storedConfig()})
		s.launch(app)
		s.wantRuns("remind /pending", "remind acme/due") // So the App has started.
		if w := s.postEvent("t1", "W1"); w.Code != http.StatusServiceUnavailable {
			t.Errorf("the renamed webhook responds with %d", w.Code)
		}
		health := httptest.NewRecorder()
		app.Probes().ServeHTTP(health, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/health", nil))
		if !strings.Contains(health.Body.String(), "seems to be renamed") {
			t.Errorf("the health lacks the rejection: %s", health.Body)
		}
		s.wantRuns()
	})
}

func TestStoredRelease9Backlog(t *testing.T) {
	t.Parallel()
	onRelease9(t, func(_ *testing.T, s *release9Service) {
		const key = "consumer = 'billing' and message_key = 'later'"
		_, err := s.db.ExecContext(s.t.Context(), s.rebind("update inbox set expires_at = $1 where "+key), s.moment(time.Now().Add(-time.Second)))
		noError(s.t, err)
		s.purgeAll()
		s.wantRows(1, key, "inbox")
		s.setTime("inbox_consumers", "caught_up_at", time.Now())
		s.purgeAll()
		s.wantRows(0, key, "inbox")
	})
}

func TestStoredRelease9DeadLetters(t *testing.T) {
	t.Parallel()
	onRelease9(t, func(t *testing.T, s *release9Service) {
		s.resume()
		s.operate("dead", "retry", "--all", "--consumer", "billing").expect(t, exitNotFound, "skipped 1: overtaken")
		s.operate("dead", "retry", "--all", "--consumer", "billing", "--overtaken").expect(t, exitOK)
		s.wantRuns("book dead")
		s.operate("dead", "retry", "--all", "--consumer", "fulfil").expect(t, exitOK)
		s.wantRuns("ship int64 9007199254740993")
	})
}

func TestStoredRelease9Requests(t *testing.T) {
	t.Parallel()
	onRelease9(t, func(t *testing.T, s *release9Service) {
		s.setTime("inbox_called_keys", "expires_at", time.Now().Add(time.Hour))
		s.resume()
		s.wantResponse("/checkout", `{"amount":100}`, http.StatusGone, "idempotency_key_expired")
		s.wantResponse("/payments?a=1&b=2", `{"amount":100,"currency":"EUR"}`, http.StatusCreated, "")
		s.wantResponse("/payments?a=1&b=2", `{"amount":200,"currency":"EUR"}`, http.StatusConflict, "amount")
		s.wantResponse("/payments?a=1&b=3", `{"amount":100,"currency":"EUR"}`, http.StatusConflict, "query")

		s.operate("dead", "retry", "--all", "--consumer", "partner").expect(t, exitOK)
		s.wantRuns("event partner|dead")
		s.await("count(*) from inbox where message_key = 'partner|dead'", 1)
		s.wantOutcome("t2", "dead", "replay")
		s.wantOutcome("t1", "W1", "replay")
		s.wantOutcome("t1", "W2", "dead")
		s.wantRuns()
	})
}

func TestStoredRelease9Schedule(t *testing.T) {
	t.Parallel()
	onRelease9(t, func(t *testing.T, s *release9Service) {
		headers := s.resume()["traced"].Headers
		link, _ := headers.Get("ackafter-link-traceparent")
		if _, continues := headers.Get("traceparent"); continues || string(link) != release9Trace {
			t.Errorf("the scheduled message has the headers %q", headers)
		}
		generated := s.value("select message_id from inbox_scheduled where destination = 'invoices' and not has_own_id")
		s.commit(func(ctx context.Context, tx *sql.Tx) {
			for _, c := range []struct {
				cancel     func(context.Context, *sql.Tx, string, string) (bool, error)
				tenant, id string
				want       bool
			}{
				{s.reminders.Cancel, "zeta", "T1", false},
				{s.reminders.Cancel, "acme", "T1", true},
				{s.invoices.Cancel, "zeta", release9OwnID, false},
				{s.invoices.Cancel, "acme", release9OwnID, true},
				{s.invoices.Cancel, "zeta", generated, true},
			} {
				if got, err := c.cancel(ctx, tx, c.tenant, c.id); got != c.want || err != nil {
					t.Errorf("Cancel of %s for %s returned %v, %v", c.id, c.tenant, got, err)
				}
			}
		})
	})
}

func TestStoredRelease9Repair(t *testing.T) {
	t.Parallel()
	onRelease9(t, func(t *testing.T, s *release9Service) {
		repaired, _ := s.resume()["R1"].Headers.Get("ackafter-repaired")
		if _, err := time.Parse(time.RFC3339Nano, string(repaired)); err != nil {
			t.Errorf("the header of the repaired key's message: %v", err)
		}
		r := &repair{ledger: s.ledger, id: s.value("select distinct repair_id from inbox_repair_keys")}
		r.operate("repair", "run", r.id, "--resend", "invoices").expect(t, exitFailure, "--overtaken")
		r.mustRun(2, "--resend", "invoices")
		s.wantRuns("unbook R2", "book R2", "unbook R3", "book R3")
		all := s.file(orderInLane("R1", "R1", 3), orderInLane("R2", "R2", 4), orderInLane("R3", "R3", 5))
		r.planWith(all, "--lanes", "broker-key", "--take-back", "fix", "--handled-from", "2027-01-01T00:00:00Z", "--handled-to", nextMoment()).
			expect(t, exitNotFound, "3 keys", "already")
	})
}

func TestStoredRelease9Corrections(t *testing.T) {
	t.Parallel()
	onRelease9(t, func(t *testing.T, s *release9Service) {
		firstID, _ := s.resume()["C1"].Headers.Get(outbox.HeaderID)
		correct := func(text string) {
			t.Helper()
			o := s.operate("repair", "plan", "ledger", "--conflicts", "--take-back", "fix")
			o.expect(t, exitOK, "to repair: 1 key", text)
			(&repair{ledger: s.ledger, id: plannedID(o)}).mustRun(1, "--resend", "invoices")
		}
		correct("1 key: a later correction has already run")
		s.wantRuns("unbook C2", "book C2")
		receiveSoon(t, s.sent)

		s.queues["ledger"].Publish(storedEntry("C1", 4, "2024-05-08T00:00:00Z"))
		s.await("count(*) from inbox_parked where consumer = 'ledger'", 2)
		correct("")
		s.wantRuns("unbook C1", "book C1")
		if id, _ := receiveSoon(t, s.sent).Headers.Get(outbox.HeaderID); string(id) != string(firstID) {
			t.Errorf("after a second correction the outbox id is %s, want %s", id, firstID)
		}
	})
}

// startAudit runs "audit" on a new cluster, whose topic has a record in its last partition.
func (s *release9Service) startAudit(partitions int, start kafka.Start) (stop func()) {
	cluster := kafkatest.StartFake(s.t, "-partitions", strconv.Itoa(partitions), "visits")
	kafkatest.Produce(s.t, cluster.Brokers, "visits", kafkago.Message{Partition: partitions - 1, Value: fmt.Appendf(nil, `{"id":"V%d"}`, partitions)})
	app := s.newApp()
	app.Consume("audit", func(ctx context.Context) (broker.Source, error) {
		return kafka.Open(ctx, cluster.Brokers, "audit", []string{"visits"}, &kafka.Config{Start: start, Logger: quiet()})
	}, keyfunc.JSON("id"), s.record("audit"), storedConfig())
	return s.launch(app)
}

func TestStoredRelease9AddedPartition(t *testing.T) {
	t.Parallel()
	onRelease9(t, func(_ *testing.T, s *release9Service) {
		s.startAudit(2, kafka.StartLatest)
		s.wantRuns("audit V2")
	})
}

// A default dump has no stored procedures.
func TestStoredRelease9Procedure(t *testing.T) {
	t.Parallel()
	const procedure = "routine_schema = database() and routine_name = 'ackafter_commit_and_claim'"
	term := loadFixture(t, "mysql", "v14")
	term.wantRows(0, procedure, "information_schema.routines")
	term.must("migrate", "up")
	term.wantRows(1, procedure, "information_schema.routines")
}
