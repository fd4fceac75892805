package feedtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

const consumerName = "billing"

// kind says what the handler does after its write.
type kind int

const (
	succeeds kind = iota
	failsOnce
	parksOnce
	failsForGood
	outlastsClient   // succeeds once the client is told to stop
	failsAfterClient // fails once at that moment, so that the message is returned
)

var errDeclined = errors.New("declined")

type event struct {
	ID   int
	Key  string
	Kind kind
}

// service is a consumer on its own schema that can be restarted.
type service struct {
	t      *testing.T
	broker Broker
	pool   *pgxpool.Pool
	store  *inboxpgx.Store
	admin  *operations.Admin
	sent   []event

	client                   atomic.Pointer[context.Context]
	clientStarts, clientEnds atomic.Int32
	holding                  atomic.Bool // a handler has begun to wait for the client's stop
	slowDeliveries           atomic.Int32
}

func newService(t *testing.T, b Broker) *service {
	s := &service{t: t, broker: b}
	s.store, s.pool = Store(t)
	_, err := s.pool.Exec(t.Context(), "create table effects (place serial, id int, key text, kind int)")
	Must(t, err)
	db := stdlib.OpenDBFromPool(s.pool)
	t.Cleanup(func() { Must(t, db.Close()) })
	s.admin, err = operations.New(s.store, db, nil)
	Must(t, err)
	return s
}

// Store returns a store on a new PostgreSQL schema.
func Store(tb testing.TB) (*inboxpgx.Store, *pgxpool.Pool) {
	pool := pgtest.Schema(tb, pgtest.URL(tb, pgtest.Postgres)).Pool(tb, nil)
	store, err := inboxpgx.New(pool)
	Must(tb, err)
	return store, pool
}

// The helpers that the recipes share with package sourcetest.
var (
	Must  = sourcetest.Must
	Until = sourcetest.Until
)

// Background calls run until stop is called or the test ends. run must then return nil.
func Background(tb testing.TB, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(tb.Context())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		Must(tb, <-done)
	})
	tb.Cleanup(stop)
	return stop
}

func (s *service) start() (stop func()) {
	log := testenv.Logger(s.t)
	consumer, err := inbox.New(s.store, consumerName, keyfunc.JSON("ID"), inbox.JSON(s.handle), &inbox.Config{Logger: log, Filter: s.countDelivery})
	Must(s.t, err)
	source := broker.NewFedSource(s.receive, &broker.FeedConfig{Logger: log})
	stopRun := Background(s.t, func(ctx context.Context) error { return consumer.Run(ctx, source) })
	return func() {
		stopRun()
		if s.clientEnds.Load() != s.clientStarts.Load() {
			s.t.Fatal("the client still runs after the shutdown")
		}
	}
}

func (s *service) receive(ctx context.Context, feed *broker.Feed) error {
	s.client.Store(&ctx)
	s.clientStarts.Add(1)
	defer s.clientEnds.Add(1)
	return s.broker.Receive(ctx, feed)
}

func (s *service) countDelivery(m *broker.Message) (bool, error) {
	var e event
	err := json.Unmarshal(m.Body, &e)
	if e.Kind == outlastsClient || e.Kind == failsAfterClient {
		s.slowDeliveries.Add(1)
	}
	return true, err
}

func (s *service) handle(ctx context.Context, tx pgx.Tx, m *inbox.Message, e event) error {
	if _, err := tx.Exec(ctx, "insert into effects (id, key, kind) values ($1, $2, $3)", e.ID, e.Key, e.Kind); err != nil {
		return err
	}
	switch {
	case e.Kind == succeeds, m.Attempt > 1:
		return nil
	case e.Kind == failsOnce:
		return errDeclined
	case e.Kind == parksOnce:
		return inbox.RetryAfter(errDeclined, 1100*time.Millisecond)
	case e.Kind == failsForGood:
		return inbox.Permanent(errDeclined)
	case s.holding.Swap(true):
		return nil
	}
	<-(*s.client.Load()).Done()
	if e.Kind == failsAfterClient {
		return errDeclined
	}
	return nil
}

// publish sends one event of a kind, and then more that succeed, over three keys.
func (s *service) publish(first kind, more int) {
	for i := range 1 + more {
		e := event{ID: len(s.sent) + 1, Key: fmt.Sprint("k", len(s.sent)%3)}
		if i == 0 {
			e.Kind = first
		}
		s.sent = append(s.sent, e)
		s.send(e)
	}
}

func (s *service) send(e event) {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	body, err := json.Marshal(e)
	Must(s.t, err)
	Must(s.t, s.broker.Publish(ctx, e.Key, body))
}

func (s *service) count(query string, args ...any) (n int) {
	Must(s.t, s.pool.QueryRow(s.t.Context(), query, args...).Scan(&n))
	return n
}

// requireAllHandled waits until no work is left, and checks that each event has one effect, in its key's order.
func (s *service) requireAllHandled() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	defer cancel()
	Until(s.t, "all messages are acked", func() bool {
		n, err := s.broker.Unacked(ctx)
		Must(s.t, err)
		return n == 0
	})
	Until(s.t, "the retries have ended", func() bool { return s.count("select count(*) from inbox_parked where state <> 'dead'") == 0 })
	rows, _ := s.pool.Query(ctx, "select id, key, kind from effects order by place") // CollectRows reports the error.
	effects, err := pgx.CollectRows(rows, pgx.RowToStructByPos[event])
	Must(s.t, err)
	got := map[string][]int{}
	for _, e := range effects {
		got[e.Key] = append(got[e.Key], e.ID)
	}
	want := map[string][]int{}
	for _, e := range s.sent {
		if e.Kind != failsForGood {
			want[e.Key] = append(want[e.Key], e.ID)
		}
	}
	if !reflect.DeepEqual(got, want) {
		s.t.Fatalf("effects by key:\n%v, want\n%v", got, want)
	}
}
