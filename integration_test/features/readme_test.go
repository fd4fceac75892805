package features_test

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
)

func consumeOrders(ctx context.Context, pool *pgxpool.Pool, brokers []string, topic string) error {
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	if err := store.Migrate(ctx); err != nil { // safe when several instances start at once
		return err
	}
	charge := func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		_, err := tx.Exec(ctx, `insert into charges (message_key, body) values ($1, $2)`, m.MessageKey, m.Body)
		return err
	}
	app, err := ackafter.New(store, nil) // nil = defaults
	if err != nil {
		return err
	}
	openOrders := func(ctx context.Context) (broker.Source, error) {
		return kafka.Open(ctx, brokers, "billing", []string{topic}, nil)
	}
	app.Consume("billing", openOrders, keyfunc.JSON("orderId", "eventType"), charge, nil)
	return app.Run(ctx) // returns nil when ctx is canceled
}

// The README's program, and that of package inbox's comment, run on a database without inbox tables.
func TestReadme(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../../README.md", "readme_test.go", "../../examples/service/main.go")
	chargesOnce(t, consumeOrders)
	chargesOnce(t, consumeWithoutApp) // Two databases cannot be in the group at once.
}

// consumeWithoutApp has the code of package inbox's comment.
func consumeWithoutApp(ctx context.Context, pool *pgxpool.Pool, brokers []string, topic string) error {
	store, err := inboxpgx.New(pool)
	if err == nil {
		err = store.Migrate(ctx)
	}
	if err != nil {
		return err
	}
	charge := func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		_, err := tx.Exec(ctx, `insert into charges (message_key, body) values ($1, $2)`, m.MessageKey, m.Body)
		return err
	}
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("orderId", "eventType"), charge, nil) // nil = defaults
	if err != nil {
		return err
	}
	source, err := kafka.Open(ctx, brokers, "billing", []string{topic}, nil)
	if err != nil {
		return err
	}
	return consumer.Run(ctx, source) // returns nil when ctx is canceled
}

// chargesOnce gives consume one order three times, in the group billing of a topic of its own.
func chargesOnce(t *testing.T, consume func(ctx context.Context, pool *pgxpool.Pool, brokers []string, topic string) error) {
	t.Helper()
	pool := pgtest.Empty(t, servers.Postgres(t)).Pool(t, nil)
	if _, err := pool.Exec(t.Context(), "create table charges (message_key text, body bytea)"); err != nil {
		t.Fatal(err)
	}
	brokers, topic := servers.Kafka(t), "readme-"+rand.Text()
	kafkatest.CreateTopic(t, brokers, topic, 1, nil)
	order := kafkago.Message{Value: []byte(`{"orderId":"A1","eventType":"paid"}`)}
	kafkatest.Produce(t, brokers, topic, order, order, order)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- consume(ctx, pool, brokers, topic) }()
	kit.Eventually(t, 2*time.Minute, "the offset is committed", func() bool {
		return len(ended) > 0 || kafkatest.Committed(t, brokers, "billing", topic, 0) == 3
	})
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	if n := kit.Count(t, pool, "select count(*) from charges"); n != 1 {
		t.Errorf("%d charges, want 1", n)
	}
}

// These pages quote example programs, which other tests run.
func TestPagesQuoteExamples(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../../docs/getting-started.md", "../../examples/billing/main.go")
	testenv.RequireDocCode(t, "../../docs/keys.md", "../app/consumerguide_test.go", "filter_test.go")
	testenv.RequireDocCode(t, "../../docs/failures.md", "../app/consumerguide_test.go")
	testenv.RequireDocCode(t, "../../docs/telemetry.md", "../../examples/shop/service.go")
	testenv.RequireDocCode(t, "../../docs/service.md", "../../examples/service/main.go", "../../examples/service/handlers.go",
		"../inboxotel/guide_test.go")
	testenv.RequireDocCode(t, "../../docs/deploying.md", "../migrations/database_test.go", "../../registration_test.go")
}
