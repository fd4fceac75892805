package app_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/webhook"
)

// service has the handlers that both ways of wiring share. A payment and a webhook each publish an event, which the ledger books.
type service struct {
	t      *testing.T
	events *memory.Queue
	log    *slog.Logger
}

// wiring mounts the endpoints of one instance, and returns the function that runs its loops.
type wiring func(store *inboxpgx.Store, mux *http.ServeMux) (run func(context.Context) error)

type publish func(ctx context.Context, tx pgx.Tx, messages ...outbox.Message) error

func write(ctx context.Context, tx pgx.Tx, id string) error {
	_, err := tx.Exec(ctx, "insert into writes values ($1)", id)
	return err
}

func writeAndPublish(ctx context.Context, tx pgx.Tx, add publish, id string) error {
	if err := write(ctx, tx, id); err != nil {
		return err
	}
	m := outbox.Message{Destination: "events", Body: fmt.Appendf(nil, `{"eventId":%q}`, id)}
	return add(ctx, tx, m, m)
}

func bookOrder(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	return write(ctx, tx, "booked "+m.MessageKey)
}

func onStripe(add publish) inbox.Handler[pgx.Tx] {
	return func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		return writeAndPublish(ctx, tx, add, m.ID)
	}
}

func pay(add publish) func(http.ResponseWriter, *http.Request, pgx.Tx) {
	return func(w http.ResponseWriter, r *http.Request, tx pgx.Tx) {
		if writeAndPublish(r.Context(), tx, add, r.Header.Get("Idempotency-Key")) != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusOK)
	}
}

// byHand has the defaults of the parts: the webhook's path is in its keys, and all callers share their keys.
func (s *service) byHand(store *inboxpgx.Store, mux *http.ServeMux) func(context.Context) error {
	t := s.t
	box := kit.OrFatal(outbox.New(store, &outbox.Config{Logger: s.log}))(t)
	ledger := kit.OrFatal(inbox.New(store, "ledger", keyfunc.JSON("eventId"), bookOrder, &inbox.Config{Logger: s.log}))(t)
	hooks := kit.OrFatal(inbox.New(store, "stripe", webhook.Key(), onStripe(box.Add), &inbox.Config{Logger: s.log}))(t)
	keys := kit.OrFatal(idempotency.New(store, "api", &idempotency.Config{SharedKeys: true, Logger: s.log}))(t)
	mux.Handle("/webhooks/stripe", kit.OrFatal(webhook.Handler(hooks, kit.OrFatal(webhook.Stripe(stripeSecret))(t), &webhook.Config{SeveralPaths: true, Logger: s.log}))(t))
	mux.Handle("POST /payments", keys.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tx, err := keys.Tx(r.Context())
		if err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		pay(box.Add)(w, r, tx)
	})))
	return func(ctx context.Context) error {
		loops, ctx := errgroup.WithContext(ctx)
		loops.Go(func() error { return ledger.Run(ctx, s.events.Source()) })
		loops.Go(func() error { return hooks.RunParked(ctx) })
		loops.Go(func() error { return box.Run(ctx, map[string]broker.Publisher{"events": s.events.Publisher()}) })
		return loops.Wait()
	}
}

// withApp follows docs/without-app.md, "Move a service to App", if endpoint is the webhook's path and caller is SharedKeys.
func (s *service) withApp(endpoint string, caller func(*http.Request) (string, error)) wiring {
	return func(store *inboxpgx.Store, mux *http.ServeMux) func(context.Context) error {
		app := kit.OrFatal(ackafter.New(store, &ackafter.Config{Logger: s.log}))(s.t)
		events := app.Destination("events", func(context.Context) (broker.Publisher, error) { return s.events.Publisher(), nil })
		app.Consume("ledger", func(context.Context) (broker.Source, error) { return s.events.Source(), nil }, keyfunc.JSON("eventId"), bookOrder, nil)
		verifier := kit.OrFatal(webhook.Stripe(stripeSecret))(s.t)
		mux.Handle("/webhooks/stripe", app.Webhook("stripe", verifier, onStripe(events.Add), &ackafter.WebhookConfig{HTTP: &webhook.Config{Endpoint: endpoint}}))
		mux.Handle("POST /payments", app.Idempotent("api", caller, pay(events.Add), nil))
		return app.Run
	}
}

func customerOf(r *http.Request) (string, error) {
	name, _, _ := r.BasicAuth()
	return name, nil
}

// Three instances move to App and back, one at a time. Each request goes to all three, and old ones are repeated.
// Before that, two releases that would change the keys fail to start, and run no request.
func TestMoveToAppAndBack(t *testing.T) {
	t.Parallel()
	database := servers.Postgres(t)
	pool := kit.OpenPool(t, database)
	kit.OrFatal(pool.Exec(t.Context(), "create table writes (id text)"))(t)
	var log kit.LogBuffer
	s := &service{t: t, events: memory.New("events", nil), log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))}

	type instance struct {
		store *inboxpgx.Store
		mux   atomic.Pointer[http.ServeMux]
		url   string
		stop  func()
	}
	mount := func(i *instance, w wiring) (run func(context.Context) error) {
		mux := http.NewServeMux()
		run = w(i.store, mux)
		i.mux.Store(mux)
		return run
	}
	var instances []*instance
	for range 3 {
		ownPool := kit.OrFatal(pgxpool.New(t.Context(), database))(t)
		t.Cleanup(ownPool.Close)
		i := &instance{store: kit.OrFatal(inboxpgx.New(ownPool))(t)}
		i.stop = inBackground(t, mount(i, s.byHand))
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { i.mux.Load().ServeHTTP(w, r) }))
		t.Cleanup(server.Close)
		i.url = server.URL
		instances = append(instances, i)
	}

	var orders atomic.Int64
	var closing atomic.Bool
	deliver := func(request func(server string) *http.Request) {
		for accepted := false; !accepted && t.Context().Err() == nil; {
			for _, i := range instances {
				status, _ := send(request(i.url))
				accepted = accepted || status/100 == 2
			}
		}
	}
	var customers sync.WaitGroup
	defer customers.Wait()
	defer closing.Store(true)
	for range 2 {
		customers.Go(func() {
			for !closing.Load() && retry.Sleep(t.Context(), 10*time.Millisecond) {
				n := orders.Add(1)
				for _, n := range []int64{n, (n + 1) / 2} {
					deliver(func(server string) *http.Request { return payment(t, server, "ann", fmt.Sprint("order-", n)) })
					deliver(func(server string) *http.Request { return stripeEvent(t, server, fmt.Sprint("evt_", n)) })
				}
			}
		})
	}
	awaitTraffic := func() {
		target := orders.Load() + 6
		kit.Eventually(t, patience, "more orders", func() bool { return orders.Load() >= target })
	}

	awaitTraffic()
	instances[0].stop()
	for advice, w := range map[string]wiring{`Endpoint to "/webhooks/stripe"`: s.withApp("", ackafter.SharedKeys), "SharedKeys": s.withApp("/webhooks/stripe", customerOf)} {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		err := mount(instances[0], w)(ctx)
		cancel()
		if !strings.Contains(fmt.Sprint(err), advice) {
			t.Errorf("Run returned %v, want the advice %s", err, advice)
		}
		awaitTraffic()
	}
	for _, w := range []wiring{s.withApp("/webhooks/stripe", ackafter.SharedKeys), s.byHand} {
		for _, i := range instances {
			i.stop()
			i.stop = inBackground(t, mount(i, w))
			awaitTraffic()
		}
		s.events.Rewind()
	}
	closing.Store(true)
	customers.Wait()
	kit.Eventually(t, patience, "all events are relayed and acked", func() bool {
		if kit.Count(t, pool, "select count(*) from inbox_outbox") > 0 {
			return false
		}
		stats := s.events.Stats()
		return stats.Ready+stats.InFlight == 0
	})
	want := 4 * int(orders.Load())
	if all, distinct := kit.Count(t, pool, "select count(*) from writes"), kit.Count(t, pool, "select count(distinct id) from writes"); all != want || distinct != want {
		t.Errorf("%d writes, of which %d are distinct; want %d", all, distinct, want)
	}
}
