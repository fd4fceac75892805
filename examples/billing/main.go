// Command billing is the consumer of docs/getting-started.md. It reads order events from Kafka, and books each one once in
// PostgreSQL. That page starts the servers and creates the topic.
//
//	go run ./examples/billing
//
// An event looks like {"orderId":"A1","eventType":"paid","amount":1999}.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
)

var (
	database = flag.String("database", "postgres://shop:shop@localhost/shop?connect_timeout=5", "PostgreSQL URL")
	brokers  = flag.String("brokers", "localhost:9092", "Kafka brokers, separated by commas")
	topic    = flag.String("topic", "orders", "topic to read")
	group    = flag.String("group", "billing", "consumer group")
)

// The table has no unique constraint, so a booking that happened twice would show.
const createBookings = `create table if not exists bookings (order_id text not null, event_type text not null, amount bigint not null)`

type event struct {
	OrderID   string `json:"orderId"`
	EventType string `json:"eventType"`
	Amount    int64  `json:"amount"`
}

func book(ctx context.Context, tx pgx.Tx, m *inbox.Message, e event) error {
	if e.Amount < 0 {
		return inbox.Permanent(errors.New("the amount is negative"))
	}
	_, err := tx.Exec(ctx, `insert into bookings values ($1, $2, $3)`, e.OrderID, e.EventType, e.Amount)
	return err
}

func main() {
	flag.Parse()
	if err := start(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func start() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, *database)
	if err != nil {
		return err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, createBookings); err != nil {
		return err
	}
	return run(ctx, pool, strings.Split(*brokers, ","), *group, *topic)
}

func run(ctx context.Context, pool *pgxpool.Pool, brokers []string, group, topic string) error {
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
	openOrders := func(ctx context.Context) (broker.Source, error) {
		return kafka.Open(ctx, brokers, group, []string{topic}, nil)
	}
	app.Consume("billing", openOrders, keyfunc.JSON("orderId", "eventType"), inbox.JSON(book), nil)
	return app.Run(ctx)
}
