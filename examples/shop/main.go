// Command shop is a complete service to copy. Its API takes orders, and a webhook takes payments. Both
// publish events through the outbox, and a consumer books these events in a ledger. A job expires the
// orders that are not paid within 15 minutes, and a schedule writes a statement for each customer every night.
//
//	cd examples/shop && go run .
//	curl -H 'Idempotency-Key: 1' -d '{"orderId":"A1","cents":995}' localhost:8080/orders
//
// The dashboard is at http://localhost:8081/, beside /metrics, /livez, /readyz and /health. The log has its sign-in link.
//
// By default it needs no server: the tables are in shop.db, and the topic is in memory, where a stop
// loses unhandled events. With the servers and the topic of docs/getting-started.md:
//
//	go run . -database postgres://shop:shop@localhost/shop -brokers localhost:9092
//	go run . -database 'shop:shop@tcp(localhost)/shop' -brokers localhost:9092  # MySQL
//
// Payments go to /webhooks/payments. They are signed as in Standard Webhooks, with $WEBHOOK_SECRET.
//
// ackafter is not published yet, so point a copy of this folder at your clone:
//
//	go mod edit -replace github.com/ackafter/ackafter=../ackafter
//	go mod tidy
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"flag"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"
)

type config struct {
	database, brokers, topic string
	pool                     int
	lease                    time.Duration
	listen, admin            string
	secret                   string
}

func main() {
	// Without a secret, no signature is valid.
	cfg := config{secret: cmp.Or(os.Getenv("WEBHOOK_SECRET"), rand.Text())}
	flag.StringVar(&cfg.database, "database", "shop.db", "PostgreSQL URL, MySQL DSN, or SQLite file")
	flag.IntVar(&cfg.pool, "pool", 10, "most connections to the database")
	flag.StringVar(&cfg.brokers, "brokers", "", "Kafka brokers or RabbitMQ URLs, separated by commas, or the URL of an SQS endpoint; empty: a topic in memory")
	flag.StringVar(&cfg.topic, "topic", "orders", "queue, or Kafka topic and the name of its consumer group")
	flag.DurationVar(&cfg.lease, "lease", 0, "RabbitMQ's consumer timeout, or the visibility timeout for SQS; 0: the default")
	flag.StringVar(&cfg.listen, "listen", "localhost:8080", "address of the API and the webhook")
	flag.StringVar(&cfg.admin, "admin", "localhost:8081", "address of the metrics and probes, and of the dashboard, which answers only this machine")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, cfg); err != nil {
		slog.Error("shop ended", slog.Any("error", err)) //nolint:sloglint // It is the program's logger.
		os.Exit(1)
	}
}
