package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/webhook"
)

// storedService has what the Apps that wrote the fixtures of versions 14 and 15 have in common.
type storedService struct {
	*ledger
	app             *ackafter.App[*sql.Tx]
	mux             *http.ServeMux
	queues          map[string]*memory.Queue // by consumer
	ran             chan string
	sent            chan *broker.Message
	failure         error // of the messages whose key has "dead" in it
	isPublisherDown bool
}

func newStoredService(term *terminal) *storedService {
	s := &storedService{
		ledger: term.ledger(), mux: http.NewServeMux(), queues: map[string]*memory.Queue{},
		ran: make(chan string, 100), sent: make(chan *broker.Message, 100),
	}
	s.app = s.newApp()
	return s
}

// onFixtures runs a test on the migrated fixture of each database.
func onFixtures(t *testing.T, name string, test func(*testing.T, *terminal)) {
	t.Helper()
	for _, dialect := range []string{"postgres", "sqlite", "mysql"} {
		t.Run(dialect, func(t *testing.T) {
			t.Parallel()
			term := loadFixture(t, dialect, name)
			if dialect == "postgres" {
				term.schema = "public"
			}
			term.must("migrate", "up")
			test(t, term)
		})
	}
}

var signedToken = webhook.HMAC{Header: "Signature", Signed: "{json:token}", Unsigned: []webhook.Field{"json:event"}}

func storedConfig() *inbox.Config {
	return &inbox.Config{Retention: -1, Worker: "fixture", Parking: inbox.Parking{DeadRetention: -1, Poll: 20 * time.Millisecond}}
}

// ofAnotherProcess has a worker of its own, because the consumers of one process never contradict each other.
func ofAnotherProcess() *inbox.Config {
	cfg := storedConfig()
	cfg.Worker = rand.Text()
	return cfg
}

func (s *storedService) newApp() *ackafter.App[*sql.Tx] {
	app, err := ackafter.New(s.store, &ackafter.Config{Logger: quiet()})
	noError(s.t, err)
	return app
}

func (s *storedService) webhook(app *ackafter.App[*sql.Tx], name string, cfg *ackafter.WebhookConfig) http.Handler {
	partner, err := webhook.NewVerifier(webhook.Sender{Proof: signedToken, ID: keyfunc.JSON("event.id")}, formsToken)
	noError(s.t, err)
	return app.Webhook(name, partner, s.record("event"), cfg)
}

func (s *storedService) record(verb string) inbox.Handler[*sql.Tx] {
	return func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
		if s.failure != nil && strings.Contains(m.MessageKey, "dead") {
			return s.failure
		}
		s.ran <- verb + " " + m.MessageKey
		return nil
	}
}

// groupSource stands for a Kafka group on a topic.
type groupSource struct {
	*memory.Source
	group, topic string
}

func (g groupSource) Describe(context.Context) broker.Description {
	return broker.Description{Endpoints: []string{"kafka:" + g.topic}, Group: g.group, Brokers: []string{"east"}}
}

func (s *storedService) source(group, topic string) ackafter.Opener {
	queue := memory.New(topic, nil)
	s.queues[group] = queue
	return func(context.Context) (broker.Source, error) { return groupSource{queue.Source(), group, topic}, nil }
}

// topicPublisher stands for a publisher to a Kafka topic.
type topicPublisher struct {
	topic string
	sent  chan<- *broker.Message
}

func (p topicPublisher) Describe(context.Context) broker.Description {
	return broker.Description{Endpoints: []string{"kafka:" + p.topic}, Brokers: []string{"east"}, Lag: -1}
}

func (p topicPublisher) Publish(_ context.Context, messages ...*broker.Message) error {
	for _, m := range messages {
		p.sent <- m
	}
	return nil
}

func (s *storedService) publisher(topic string) outbox.Opener {
	return func(ctx context.Context) (broker.Publisher, error) {
		if s.isPublisherDown {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return topicPublisher{topic, s.sent}, nil
	}
}

// post sends a request with the key k1.
func (s *storedService) post(target, body string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(s.t.Context(), http.MethodPost, target, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", "k1")
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	w := httptest.NewRecorder()
	s.mux.ServeHTTP(w, r)
	return w
}

func (s *storedService) wantResponse(target, body string, status int, text string) {
	s.t.Helper()
	if w := s.post(target, body); w.Code != status || !strings.Contains(w.Body.String(), text) {
		s.t.Errorf("%s with %s: %d %s, want %d with %q", target, body, w.Code, w.Body, status, text)
	}
}

func (s *storedService) postEvent(token, id string) *httptest.ResponseRecorder {
	signature, err := signedToken.Sum(formsToken, token)
	noError(s.t, err)
	return s.post("/hooks", fmt.Sprintf(`{"token":%q,"event":{"id":%q}}`, token, id), "Signature", signature)
}

func (s *storedService) wantOutcome(token, id, want string) {
	s.t.Helper()
	w := s.postEvent(token, id)
	if got := w.Header().Get(webhook.HeaderOutcome); got != want {
		s.t.Errorf("the event %s with the token %s: %d %q, want %q", id, token, w.Code, got, want)
	}
}

// wantRuns waits for the next runs of handlers, in any order.
func (s *storedService) wantRuns(want ...string) {
	s.t.Helper()
	var got []string
	for len(got) < len(want) || len(s.ran) > 0 {
		got = append(got, receiveSoon(s.t, s.ran))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		s.t.Fatalf("the handlers ran for %q, want %q", got, want)
	}
}

func receiveSoon[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(time.Minute):
		t.Fatal("nothing has arrived within a minute")
	}
	return value
}

func (s *storedService) commit(work func(context.Context, *sql.Tx)) {
	tx, err := s.db.BeginTx(s.t.Context(), nil)
	noError(s.t, err)
	defer func() { _ = tx.Rollback() }()
	work(s.t.Context(), tx)
	noError(s.t, tx.Commit())
}

func orderInLane(id, lane string, position int64) *broker.Message {
	return &broker.Message{
		Source: "kafka:orders/0", Position: broker.At(position), Key: []byte(lane), Body: []byte(`{"id":"` + id + `"}`),
		Time: time.Date(2024, 5, 6, 7, 8, 9, 0, time.UTC),
	}
}

// storedEntry is a message of an outbox, as "ledger" gets it. repaired is empty, or the time of the sender's repair.
func storedEntry(id string, amount int, repaired string) *broker.Message {
	m := &broker.Message{
		Source: "kafka:entries/0", Key: []byte(id), Body: fmt.Appendf(nil, `{"id":%q,"amount":%d}`, id, amount),
		Headers: broker.Headers{{Name: outbox.HeaderID, Value: []byte("019b8d7e-1c00-7000-8000-0000000000" + strings.ToLower(id))}},
	}
	if repaired != "" {
		m.Headers = append(m.Headers, broker.Header{Name: "ackafter-repaired", Value: []byte(repaired)})
	}
	return m
}
