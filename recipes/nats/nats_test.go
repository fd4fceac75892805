package nats

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

const ackWait = 2 * time.Second

// rig is an embedded server with the stream ORDERS and its consumer billing.
type rig struct {
	options   server.Options
	server    *server.Server
	js        jetstream.JetStream
	consumer  jetstream.Consumer
	publisher Publisher
}

func newRig(t *testing.T) *rig {
	r := &rig{options: server.Options{Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: t.TempDir(), NoSigs: true, NoLog: true}}
	r.startServer(t)
	t.Cleanup(r.stopServer)
	conn, err := nats.Connect(r.server.ClientURL(), nats.MaxReconnects(-1), nats.ReconnectBufSize(-1))
	feedtest.Must(t, err)
	t.Cleanup(conn.Close)
	r.js, err = jetstream.New(conn)
	feedtest.Must(t, err)
	stream, err := r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.*"}, MaxMsgSize: 100 << 10})
	feedtest.Must(t, err)
	// MaxDeliver turns wasted deliveries into missing messages.
	r.consumer, err = stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "billing", MaxAckPending: 1, AckWait: ackWait, MaxDeliver: 3})
	feedtest.Must(t, err)
	r.publisher = Publisher{JetStream: r.js, Subject: func(m *broker.Message) string { return "orders." + string(m.Key) }}
	return r
}

func (r *rig) startServer(t *testing.T) {
	var err error
	r.server, err = server.NewServer(r.options.Clone())
	feedtest.Must(t, err)
	r.server.Start()
	if !r.server.ReadyForConnections(time.Minute) {
		t.Fatal("the server has not started")
	}
	r.options.Port = r.server.Addr().(*net.TCPAddr).Port
}

func (r *rig) stopServer() {
	r.server.Shutdown()
	r.server.WaitForShutdown()
}

func (r *rig) receive(ctx context.Context, feed *broker.Feed) error {
	return Receive(ctx, feed, r.js, "ORDERS", "billing")
}

func (r *rig) publish(ctx context.Context, key string, body []byte) error {
	return r.publisher.Publish(ctx, &broker.Message{Key: []byte(key), Body: body})
}

func (r *rig) unacked(ctx context.Context) (int, error) {
	info, err := r.consumer.Info(ctx)
	if err != nil {
		return 0, err
	}
	return int(info.NumPending) + info.NumAckPending, nil
}

func (r *rig) broker() feedtest.Broker {
	return feedtest.Broker{Receive: r.receive, Publish: r.publish, Unacked: r.unacked, AckDeadline: ackWait}
}

// source returns the recipe's source, and a context with a deadline.
func (r *rig) source(t *testing.T) (context.Context, *broker.FedSource) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	source := broker.NewFedSource(r.receive, &broker.FeedConfig{Logger: testenv.Logger(t)})
	t.Cleanup(func() { feedtest.Must(t, source.Close(context.WithoutCancel(ctx))) })
	return ctx, source
}

func TestRunAsDocumented(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	store, _ := feedtest.Store(t)
	app, err := ackafter.New(store, &ackafter.Config{Logger: testenv.Logger(t)})
	feedtest.Must(t, err)
	feedtest.Must(t, r.publish(t.Context(), "a", []byte(`{"id":1}`)))
	js := r.js
	var handled atomic.Bool
	book := func(context.Context, pgx.Tx, *inbox.Message) error {
		handled.Store(true)
		return nil
	}
	openOrders := func(context.Context) (broker.Source, error) {
		return broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
			return Receive(ctx, feed, js, "ORDERS", "billing")
		}, &broker.FeedConfig{Endpoint: "nats:ORDERS"}), nil
	}
	app.Consume("billing", openOrders, keyfunc.JSON("id"), book, nil)
	feedtest.Background(t, app.Run)
	feedtest.Until(t, "the message is handled and acked", func() bool {
		n, err := r.unacked(t.Context())
		return handled.Load() && err == nil && n == 0
	})
}

func TestPause(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	feedtest.Pause(t, newRig(t).broker())
}

func TestFailuresAndShutdown(t *testing.T) {
	t.Parallel()
	feedtest.FailuresAndShutdown(t, newRig(t).broker())
}

func TestHeldMessageOutlastsAckWait(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	r := newRig(t)
	ctx, source := r.source(t)
	feedtest.Must(t, r.publish(ctx, "a", nil))
	_, err := source.Receive(ctx, 1)
	feedtest.Must(t, err)
	if _, err := r.consumer.Next(jetstream.FetchMaxWait(2 * ackWait)); !errors.Is(err, nats.ErrTimeout) {
		t.Errorf("another instance's fetch: %v, want a timeout", err)
	}
}

func TestServerRestart(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	r := newRig(t)
	ctx, source := r.source(t)
	feedtest.Must(t, r.publish(ctx, "a", nil))
	held, err := source.Receive(ctx, 1)
	feedtest.Must(t, err)
	r.stopServer()
	feedtest.Until(t, "Health reports the outage", func() bool { return source.Health() != nil })
	feedtest.Must(t, held[0].Ack(ctx))
	if err := r.publish(ctx, "b", nil); err == nil || errors.Is(err, broker.ErrRejected) {
		t.Errorf("Publish without a server: %v, want an error that is no rejection", err)
	}
	r.startServer(t)
	again, err := source.Receive(ctx, 1)
	feedtest.Must(t, err)
	feedtest.Must(t, source.Health())
	if again[0].Message.ID != held[0].Message.ID {
		t.Errorf("got %s, want the message whose ack was lost", again[0].Message.ID)
	}
}

func TestRedeliveryWithoutKeyIsOneDeadLetter(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, source := r.source(t)
	store, pool := feedtest.Store(t)
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), func(context.Context, pgx.Tx, *inbox.Message) error { return nil },
		&inbox.Config{Logger: testenv.Logger(t)})
	feedtest.Must(t, err)
	m := &broker.Message{Key: []byte("a"), Body: []byte("{}")}
	for i := range 20 {
		m.Headers = append(m.Headers, broker.Header{Name: "h" + strconv.Itoa(i), Value: []byte("v")})
	}
	feedtest.Must(t, r.publisher.Publish(ctx, m))
	for range 2 {
		got, err := source.Receive(ctx, 1)
		feedtest.Must(t, err)
		_, err = consumer.Park(ctx, got[0].Message, nil)
		feedtest.Must(t, err)
		feedtest.Must(t, got[0].Nack(ctx, 0))
	}
	var n int
	feedtest.Must(t, pool.QueryRow(ctx, "select count(*) from inbox_parked").Scan(&n))
	if n != 1 {
		t.Errorf("%d dead letters, want 1", n)
	}
}

func TestOutbox(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, source := r.source(t)
	store, pool := feedtest.Store(t)
	out, err := outbox.New(store, &outbox.Config{Logger: testenv.Logger(t)})
	feedtest.Must(t, err)
	copied := broker.Headers{{Name: jetstream.MsgIDHeader, Value: []byte("of the cause")}}
	var messages []outbox.Message
	for i := range 10 {
		id := strconv.Itoa(i)
		messages = append(messages, outbox.Message{Destination: "orders", ID: id, Key: []byte("a"), Headers: copied, Body: []byte(id)})
	}
	feedtest.Must(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return out.Add(ctx, tx, messages...) }))
	feedtest.Background(t, func(ctx context.Context) error {
		return out.Run(ctx, map[string]broker.Publisher{"orders": r.publisher})
	})
	for _, want := range messages {
		got, err := source.Receive(ctx, 1)
		feedtest.Must(t, err)
		m := got[0].Message
		if id, _ := m.Headers.Get(outbox.HeaderID); string(id) != want.ID || string(m.Body) != want.ID {
			t.Fatalf("got %+v, want message %s", m, want.ID)
		}
		feedtest.Must(t, got[0].Ack(ctx))
	}
}

func TestPublisher(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	key := []byte("a")
	for name, m := range map[string]*broker.Message{
		"too large":                {Key: key, Body: make([]byte, 2<<20)},
		"too large for the stream": {Key: key, Body: make([]byte, 200<<10)},
		"large headers":            {Key: key, Headers: broker.Headers{{Name: "a", Value: bytes.Repeat([]byte("v"), 70<<10)}}},
		"no stream":                {Key: []byte("a.b")},
		"no key":                   {},
		"bad subject":              {Key: []byte("a b")},
		"bad header":               {Key: key, Headers: broker.Headers{{Name: "a b"}}},
	} {
		if err := r.publisher.Publish(t.Context(), m); !errors.Is(err, broker.ErrRejected) {
			t.Errorf("%s: %v, want a rejection", name, err)
		}
	}
	resent := &broker.Message{Key: key, DeduplicationID: "1"}
	copied := &broker.Message{Key: key, Headers: broker.Headers{{Name: jetstream.MsgIDHeader, Value: []byte("1")}}}
	feedtest.Must(t, r.publisher.Publish(t.Context(), resent, resent, copied))
	stream, err := r.js.Stream(t.Context(), "ORDERS")
	feedtest.Must(t, err)
	if n := stream.CachedInfo().State.Msgs; n != 2 {
		t.Errorf("the stream has %d messages, want 2", n)
	}
}

func TestConsumerWithoutAcksIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	_, err := r.js.CreateConsumer(t.Context(), "ORDERS", jetstream.ConsumerConfig{Durable: "lossy", AckPolicy: jetstream.AckNonePolicy})
	feedtest.Must(t, err)
	if err := Receive(t.Context(), nil, r.js, "ORDERS", "lossy"); err == nil {
		t.Error("the recipe reads it")
	}
}
