// Command kafka-orders is a consumer as a team would write it: it reads order
// events from Kafka and books each exactly once in PostgreSQL, however often
// the topic is delivered or replayed and whenever the process dies.
//
//	docker compose -f examples/compose.yaml up --wait
//	docker compose -f examples/compose.yaml exec kafka /opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --create --topic orders
//	go run ./examples/kafka-orders -database postgres://shop:shop@localhost/shop -brokers localhost:9092
//
// An event looks like {"orderId":"8f14e45f","eventType":"paid","amount":1999}.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
)

// event is the body of a message.
type event struct {
	OrderID   string `json:"orderId"`
	EventType string `json:"eventType"`
	Amount    int64  `json:"amount"` // in cents
}

// book is the handler. It inserts one row for each event. It needs no unique
// constraint and no check for an existing row, because the inbox drops
// duplicates.
func book(ctx context.Context, tx pgx.Tx, m *inbox.Message, e event) error {
	if e.Amount < 0 {
		return inbox.Permanent(errors.New("amount is negative"))
	}
	_, err := tx.Exec(ctx, `insert into bookings (order_id, event_type, amount, source, message_id) values ($1, $2, $3, $4, $5)`,
		e.OrderID, e.EventType, e.Amount, m.Source, m.ID)
	return err
}

const schema = `create table if not exists bookings (
	id         bigint generated always as identity primary key,
	order_id   text        not null,
	event_type text        not null,
	amount     bigint      not null,
	source     text        not null,
	message_id text        not null,
	booked_at  timestamptz not null default now()
)`

func main() {
	log := slog.New(slog.NewJSONHandler(os.Stderr, &slog.HandlerOptions{Level: logLevel()}))
	slog.SetDefault(log) // Consumer and source log there by default.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Error("kafka-orders ended", slog.Any("error", err))
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	database := flag.String("database", os.Getenv("DATABASE_URL"), "PostgreSQL URL; default $DATABASE_URL")
	brokers := flag.String("brokers", "localhost:9092", "Kafka brokers, separated by commas")
	topic := flag.String("topic", "orders", "topic to read")
	group := flag.String("group", "billing", "consumer group; also the name under which keys are kept")
	workers := flag.Int("workers", 4, "transactions at once")
	batch := flag.Int("batch", 0, "messages in one transaction; 0: the default")
	session := flag.Duration("session-timeout", 0, "after how long without a sign of life another process takes over; 0: the default")
	flag.Parse()

	poolConfig, err := pgxpool.ParseConfig(*database)
	if err != nil {
		return fmt.Errorf("database URL: %w", err)
	}
	poolConfig.MaxConns = int32(*workers) + 2 //nolint:gosec // G115: a number of workers that does not fit is refused below.
	pool, err := pgxpool.NewWithConfig(ctx, poolConfig)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer pool.Close()
	if err := makeTable(ctx, pool); err != nil {
		return fmt.Errorf("make table: %w", err)
	}

	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	app, err := ackafter.New(store, nil)
	if err != nil {
		return err
	}
	cfg := &inbox.Config{
		Workers:        *workers,
		BatchSize:      *batch,
		Retention:      7 * 24 * time.Hour,
		CircuitBreaker: true,
	}
	openOrders := func(ctx context.Context) (broker.Source, error) {
		return kafka.Open(ctx, strings.Split(*brokers, ","), *group, []string{*topic}, &kafka.Config{SessionTimeout: *session})
	}
	app.Consume(*group, openOrders, keyfunc.JSON("orderId", "eventType"), inbox.JSON(book), cfg)
	return app.Run(ctx)
}

// makeTable makes the business table; two processes may start at once.
func makeTable(ctx context.Context, pool *pgxpool.Pool) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "select pg_advisory_xact_lock(hashtext('bookings'))"); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, schema)
		return err
	})
}

func logLevel() slog.Level {
	var level slog.Level
	if err := level.UnmarshalText([]byte(os.Getenv("LOG_LEVEL"))); err != nil {
		return slog.LevelInfo
	}
	return level
}
