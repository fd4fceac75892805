package bench

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxotel"
	"github.com/ackafter/ackafter/integration_test/orders"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/webhook"
)

// traffic is a way in which messages arrive.
type traffic string

const (
	manyLanes traffic = "backlog"
	fourLanes traffic = "lanes"
	noBacklog traffic = "live"
	processed traffic = "Process"
	webhooks  traffic = "webhook"
	requests  traffic = "HTTP"
)

var allTraffic = []traffic{manyLanes, fourLanes, noBacklog, processed, webhooks, requests}

const (
	// bookingMark is an argument of the handler's statement, and of no other.
	bookingMark   = "booked by the handler"
	webhookSecret = "a secret"
	// insertEvent is a hand-written outbox on PostgreSQL.
	insertEvent = "insert into sent_events (destination, message_id, body) values ($1, $2, $3)"
)

// anyService is a service with any type of transaction.
type anyService interface {
	// start returns a function that books new events. That returns their latencies in milliseconds, except for a backlog.
	start(tb testing.TB, kind traffic, byHand bool) func(events int) []float64
	setCallers(n int)
	setWrites(w writes)
	parkingService
	jobService
}

// service books events in a shop, with ackafter or by hand.
type service[Tx any] struct {
	shop
	store    inbox.Store[Tx]
	river    riverQueue[Tx]
	callers  int
	transact func(context.Context, func(Tx) error) error
	exec     execFunc[Tx]
	// queue is like exec, but lets the store hold the write back. It is nil if the driver cannot do that.
	queue  execFunc[Tx]
	writes writes
}

type execFunc[Tx any] func(ctx context.Context, tx Tx, query string, args ...any) error

// writes is what the handler does.
type writes string

const (
	plainInsert  writes = ""
	queuedInsert writes = "queued"
	// withOutbox inserts plainly, and adds an outbox message. By hand, that is a second insert. No relay runs on either side.
	withOutbox writes = "outbox"
)

// deliverFunc returns when a message is booked.
type deliverFunc func(context.Context, *broker.Message) error

func (s *service[Tx]) setCallers(n int) { s.callers = n }

func (s *service[Tx]) setWrites(w writes) { s.writes = w }

// newBooker returns the work of ackafter's handlers.
func (s *service[Tx]) newBooker(tb testing.TB) func(ctx context.Context, tx Tx, body []byte) error {
	switch s.writes {
	case queuedInsert:
		return func(ctx context.Context, tx Tx, body []byte) error { return s.bookWith(ctx, tx, s.queue, body) }
	case withOutbox:
		box, err := outbox.New(s.store, &outbox.Config{Logger: silent})
		require(tb, err)
		return func(ctx context.Context, tx Tx, body []byte) error {
			return errors.Join(s.bookBody(ctx, tx, body), box.Add(ctx, tx, outbox.Message{Destination: "events", Body: body}))
		}
	default:
		return s.bookBody
	}
}

func (s *service[Tx]) start(tb testing.TB, kind traffic, byHand bool) func(int) []float64 {
	if byHand {
		return s.callAtOnce(tb, s.handWritten(tb, kind))
	}
	book := s.newBooker(tb)
	handler := func(ctx context.Context, tx Tx, m *inbox.Message) error { return book(ctx, tx, m.Body) }
	if kind == processed {
		return s.callAtOnce(tb, s.process(tb, handler))
	}
	app, err := ackafter.New(s.store, &ackafter.Config{Logger: silent})
	require(tb, err)
	defer runUntilCleanup(tb, app)
	config := &inbox.Config{Workers: atOnce}
	consume := func(source broker.Source) {
		app.Consume(consumerName, func(context.Context) (broker.Source, error) { return source, nil }, byOrder, handler, config)
	}
	switch kind {
	case requests:
		return s.callAtOnce(tb, overHTTP(tb, app.Idempotent("api", ackafter.SharedKeys, func(w http.ResponseWriter, r *http.Request, tx Tx) {
			body, _ := io.ReadAll(r.Body) // A part of it is no JSON.
			answerBooking(w, r, book(r.Context(), tx, body))
		}, nil)))
	case noBacklog:
		source, deliver := newFeed()
		consume(source)
		return s.callAtOnce(tb, deliver)
	case webhooks:
		// GitHub's own verifier would store the events first.
		sender := webhook.Sender{Proof: webhook.HMAC{Header: "X-Hub-Signature-256", Prefix: "sha256="}, ID: keyfunc.Header("X-GitHub-Delivery")}
		verifier, err := webhook.NewVerifier(sender, webhookSecret)
		require(tb, err)
		return s.callAtOnce(tb, overHTTP(tb, app.Webhook(consumerName, verifier, handler, &ackafter.WebhookConfig{Inbox: config, Key: byOrder})))
	default:
		queue := memory.New("orders", nil)
		consume(queue.Source())
		return drainBacklog(tb, queue, kind)
	}
}

// process needs no App, so it gets the App's telemetry as a hook.
func (s *service[Tx]) process(tb testing.TB, handler inbox.Handler[Tx]) deliverFunc {
	telemetry, err := inboxotel.New(nil)
	require(tb, err)
	consumer, err := inbox.New(s.store, consumerName, byOrder, handler, &inbox.Config{Workers: atOnce, Logger: silent, Hooks: []inbox.Hook{telemetry}})
	require(tb, err)
	return func(ctx context.Context, m *broker.Message) error {
		_, err := consumer.Process(ctx, m)
		return err
	}
}

func (s *service[Tx]) bookBody(ctx context.Context, tx Tx, body []byte) error {
	return s.bookWith(ctx, tx, s.exec, body)
}

func (s *service[Tx]) bookWith(ctx context.Context, tx Tx, exec execFunc[Tx], body []byte) error {
	var e orders.Event
	if err := json.Unmarshal(body, &e); err != nil {
		return err
	}
	return exec(ctx, tx, s.book, e.OrderID, bookingMark, e.Amount, e.Customer)
}

// handWritten sends what a hand-written inbox sends for a new key.
func (s *service[Tx]) handWritten(tb testing.TB, kind traffic) deliverFunc {
	deliver := func(ctx context.Context, m *broker.Message) error {
		return s.transact(ctx, func(tx Tx) error {
			err := errors.Join(s.exec(ctx, tx, s.claim, consumerName, m.ID), s.bookBody(ctx, tx, m.Body))
			if err == nil && s.writes == withOutbox {
				err = s.exec(ctx, tx, insertEvent, "events", m.ID, m.Body)
			}
			if err != nil || kind != requests {
				return err
			}
			return s.exec(ctx, tx, s.saveResult, []byte(`{"status":"booked"}`), consumerName, m.ID)
		})
	}
	if kind != webhooks && kind != requests {
		return deliver
	}
	return overHTTP(tb, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // A part of it is no JSON.
		if kind == webhooks && signatureOf(body) != r.Header.Get("X-Hub-Signature-256") {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		answerBooking(w, r, deliver(r.Context(), &broker.Message{ID: r.Header.Get(idempotency.HeaderKey), Body: body}))
	}))
}

func (s *service[Tx]) callAtOnce(tb testing.TB, deliver deliverFunc) func(int) []float64 {
	return func(events int) []float64 {
		messages := newOrders(events)
		latencies := make([]float64, events)
		failures := make([]error, s.callers)
		ctx, cancel := context.WithTimeout(tb.Context(), stepTimeout)
		defer cancel()
		var callers sync.WaitGroup
		for c := range s.callers {
			callers.Go(func() {
				for i := c; i < events && failures[c] == nil; i += s.callers {
					start := time.Now()
					failures[c] = deliver(ctx, messages[i])
					latencies[i] = time.Since(start).Seconds() * 1e3
				}
			})
		}
		callers.Wait()
		require(tb, errors.Join(failures...))
		return latencies
	}
}

func newOrders(n int) []*broker.Message {
	messages := make([]*broker.Message, n)
	for i := range messages {
		id := fmt.Sprintf("%016x", rand.Uint64())
		body := fmt.Appendf(nil, `{"orderId":%q,"eventType":"paid","amount":100,"note":"%0230d"}`, id, i)
		messages[i] = &broker.Message{ID: id, Key: []byte(id), Body: body}
	}
	return messages
}

// runUntilCleanup returns when app is ready.
func runUntilCleanup[Tx any](tb testing.TB, app *ackafter.App[Tx]) {
	ended := make(chan error, 1)
	go func() { ended <- app.Run(tb.Context()) }()
	tb.Cleanup(func() { require(tb, <-ended) })
	for len(ended) == 0 && retry.Sleep(tb.Context(), 5*time.Millisecond) {
		response := httptest.NewRecorder()
		app.Probes().ServeHTTP(response, httptest.NewRequestWithContext(tb.Context(), http.MethodGet, "/readyz", nil))
		if response.Code == http.StatusOK {
			return
		}
	}
	tb.Fatal("the App has not started")
}

func drainBacklog(tb testing.TB, queue *memory.Queue, kind traffic) func(int) []float64 {
	return func(events int) []float64 {
		messages := newOrders(events)
		if kind == fourLanes {
			for i, m := range messages {
				m.Key = []byte(strconv.Itoa(i % atOnce))
			}
		}
		queue.Publish(messages...)
		ctx, cancel := context.WithTimeout(tb.Context(), databaseTimeout)
		defer cancel()
		require(tb, queue.Drained(ctx))
		return nil
	}
}

func newFeed() (broker.Source, deliverFunc) {
	feeds := make(chan *broker.Feed, 1)
	source := broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
		feeds <- feed
		<-ctx.Done()
		return nil
	}, nil)
	feed := sync.OnceValue(func() *broker.Feed { return <-feeds })
	return source, func(ctx context.Context, m *broker.Message) error { return feed().Deliver(ctx, m, m.ID) }
}

func signatureOf(body []byte) string {
	mac := hmac.New(sha256.New, []byte(webhookSecret))
	mac.Write(body)
	return "sha256=" + hex.EncodeToString(mac.Sum(nil))
}

func overHTTP(tb testing.TB, handler http.Handler) deliverFunc {
	server := httptest.NewServer(handler)
	tb.Cleanup(server.Close)
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: atOnce}}
	return func(ctx context.Context, m *broker.Message) error {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, bytes.NewReader(m.Body))
		if err != nil {
			return err
		}
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set(idempotency.HeaderKey, m.ID)
		r.Header.Set("X-GitHub-Delivery", m.ID)
		r.Header.Set("X-Hub-Signature-256", signatureOf(m.Body))
		response, err := client.Do(r)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if response.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("%s: %s", response.Status, text)
		}
		return err
	}
}
