package stock

import (
	"context"
	"database/sql"
	"log/slog"
	"os"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/rabbitmq"
)

// RunAfter is the service after the move.
//
//nolint:contextcheck // inboxsql.New knows the driver, and asks the database nothing.
func RunAfter(ctx context.Context, pool *sql.DB, url, queue string) error {
	store, err := inboxsql.New(pool)
	if err != nil {
		return err
	}
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: store.JoinedDB(nil)}))
	if err != nil {
		return err
	}
	repository := Repository{DB: db}
	handler := inbox.JSON(func(ctx context.Context, _ *sql.Tx, _ *inbox.Message, m Movement) error {
		return repository.Apply(ctx, m)
	})
	consumer, err := inbox.New(store, "stock", keyfunc.JSON("sku", "scannedAt"), handler, &inbox.Config{
		Workers: 1,
		Retry:   inbox.Retry{MaxAttempts: 1},
		Logger:  slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		return err
	}
	source, err := rabbitmq.Open(ctx, []string{url}, queue, &rabbitmq.Config{Lanes: rabbitmq.LaneQueue})
	if err != nil {
		return err
	}
	return consumer.Run(ctx, source)
}
