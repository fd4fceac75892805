package chaos_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// chaosOrder is the body of a message. It says itself how its handler fails.
type chaosOrder struct {
	ID      string `json:"id"`
	Account int    `json:"account"`
	// Fails is how many of the first attempts fail; negative: all.
	Fails int    `json:"fails"`
	How   string `json:"how"`
	Note  int64  `json:"note"`
}

// The ways to fail.
const (
	byError     = "error"
	bySQL       = "sql error"
	bySwallow   = "swallowed sql error"
	byPanic     = "panic"
	byPermanent = "permanent error"
)

// chaosSetup is what a consumer process is told.
type chaosSetup struct {
	Broker    string
	Source    kafkasource.Kind // for Kafka
	Consumer  string
	Worker    string
	Addresses []string
	Name      string            // of the topic or the queue
	Database  string            // its URL
	Routes    map[string]string // addresses by those that they are reached through
	Events    string            // a file that gets a line for each event
	Workers   int
	BatchSize int
	// Sabotage breaks something, see the constants.
	Sabotage string
}

// The sabotages, by which the checks show that they can fail: values of
// ACKAFTER_TEST_CHAOS_SABOTAGE.
const (
	sabotageAck   = "ack before commit"   // messages get lost
	sabotageTx    = "effect outside"      // effects are doubled
	sabotageOrder = "lanes without order" // parked messages are overtaken
)

const envChaos = "CHILD_CHAOS"

// chaosChild is the main function of a consumer process.
func chaosChild(ctx context.Context) error {
	var s chaosSetup
	if err := json.Unmarshal([]byte(os.Getenv(envChaos)), &s); err != nil {
		return fmt.Errorf("%s: %w", envChaos, err)
	}
	events, err := os.OpenFile(s.Events, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer events.Close()
	cfg, err := pgxpool.ParseConfig(s.Database)
	if err != nil {
		return err
	}
	cfg.ConnConfig.DialFunc = s.dial
	cfg.ConnConfig.ConnectTimeout = 2 * time.Second
	cfg.MaxConns = int32(s.Workers) + 2
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelInfo}))
	handler := chaosHandle
	if s.Sabotage == sabotageTx {
		handler = func(ctx context.Context, _ pgx.Tx, m *inbox.Message) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return chaosHandle(ctx, tx, m) })
		}
	}
	consumer, err := inbox.New(store, s.Consumer, keyfunc.JSON("id"), handler, &inbox.Config{
		Workers: s.Workers, BatchSize: s.BatchSize, Worker: s.Worker,
		HandlerTimeout: kit.ChaosHandler, LockTimeout: 2 * time.Second, ShutdownTimeout: kit.ChaosShutdown, AckTimeout: kit.ChaosAck,
		Retry: inbox.Retry{MaxAttempts: kit.ChaosAttempts, Backoff: 50 * time.Millisecond, MaxBackoff: time.Second},
		Parking: inbox.Parking{
			Hold: 100 * time.Millisecond, MaxWaiting: 10, Poll: time.Second, Lease: kit.ChaosParked,
			Unordered: s.Sabotage == sabotageOrder,
		},
		Logger: slog.New(quieter{log.Handler(), slog.LevelWarn}), Hooks: []inbox.Hook{kit.ChaosHook{Events: events}},
	})
	if err != nil {
		return err
	}
	kit.AnnounceReady()
	for ctx.Err() == nil {
		opening, opened := context.WithTimeout(ctx, 10*time.Second)
		src, err := s.open(opening, log)
		opened()
		if err == nil {
			return consumer.Run(ctx, src)
		}
		log.WarnContext(ctx, "the source does not open", "error", err)
		select {
		case <-time.After(500 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	return nil
}

// quieter leaves out what is below a level.
type quieter struct {
	slog.Handler
	least slog.Level
}

func (q quieter) Enabled(_ context.Context, l slog.Level) bool { return l >= q.least }

// dial connects through the network that the test breaks.
func (s *chaosSetup) dial(ctx context.Context, network, address string) (net.Conn, error) {
	route, ok := s.Routes[address]
	if !ok {
		return nil, fmt.Errorf("there is no way to %s", address)
	}
	return new(net.Dialer).DialContext(ctx, network, route)
}

func (s *chaosSetup) open(ctx context.Context, log *slog.Logger) (src broker.Source, err error) {
	switch s.Broker {
	case "kafka":
		src, err = s.Source.Open(ctx, s.Addresses, s.Consumer, []string{s.Name}, &kafka.Config{
			Dial: s.dial, DialTimeout: 2 * time.Second, RequestTimeout: 3 * time.Second, SessionTimeout: kit.ChaosSession, Logger: log,
		})
	case "rabbitmq":
		src, err = rabbitmq.Open(ctx, s.Addresses, s.Name, &rabbitmq.Config{
			Dial: s.dial, DialTimeout: 2 * time.Second, RequestTimeout: 3 * time.Second, Heartbeat: kit.ChaosHeartbeat, Prefetch: 100, Logger: log,
		})
	case "sqs":
		src, err = sqs.Open(ctx, s.Name, &sqs.Config{
			Endpoint: "http://" + s.Routes[s.Addresses[0]], VisibilityTimeout: kit.ChaosHidden, WaitTime: time.Second,
			RequestTimeout: 3 * time.Second, Logger: log,
		})
	default:
		return nil, fmt.Errorf("there is no broker %q", s.Broker)
	}
	if err == nil && s.Sabotage == sabotageAck {
		src = hastySource{src}
	}
	return src, err
}

// chaosHandle writes an effect, and then fails as often as the message wants.
func chaosHandle(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	var o chaosOrder
	if err := json.Unmarshal(m.Body, &o); err != nil {
		return inbox.Permanent(err)
	}
	if _, err := tx.Exec(ctx, "insert into effects (consumer, key, fingerprint, attempt) values ($1, $2, $3, $4)",
		m.Consumer, m.MessageKey, kit.FingerprintOf(m.Body), m.Attempt); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, `insert into accounts as a (consumer, account, effects) values ($1, $2, 1)
		on conflict (consumer, account) do update set effects = a.effects + 1`, m.Consumer, o.Account); err != nil {
		return err
	}
	if o.Fails >= 0 && m.Attempt > o.Fails {
		return nil
	}
	const wanted = "the message wants its handler to fail"
	switch o.How {
	case bySQL:
		_, err := tx.Exec(ctx, "select 1 / 0")
		return err
	case bySwallow:
		_, _ = tx.Exec(ctx, "select 1 / 0")
		return nil
	case byPanic:
		panic(wanted)
	case byPermanent:
		return inbox.Permanent(errors.New(wanted))
	default:
		return errors.New(wanted)
	}
}

// hastySource acks before anything is done: sabotage.
type hastySource struct{ broker.Source }

func (s hastySource) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	ds, err := s.Source.Receive(ctx, limit)
	for i, d := range ds {
		if err := d.Ack(ctx); err != nil {
			return nil, err
		}
		ds[i] = broker.NewDelivery(d.Context(), d.Message, d.Lane, deaf{}) //nolint:contextcheck // it is lost when the first one is
	}
	return ds, err
}

// deaf settles nothing.
type deaf struct{}

func (deaf) Ack(context.Context, *broker.Delivery) error { return nil }

func (deaf) Nack(context.Context, *broker.Delivery, time.Duration) error { return nil }
