package stock

import (
	"context"
	"database/sql"
	"encoding/json"
	"log/slog"

	amqp "github.com/rabbitmq/amqp091-go"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
)

// RunBefore is the service before the move. It logs a bad message and goes on.
func RunBefore(ctx context.Context, pool *sql.DB, url, queue string) error {
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}))
	if err != nil {
		return err
	}
	repository := Repository{DB: db}
	conn, err := amqp.Dial(url)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	deliveries, err := channel.ConsumeWithContext(ctx, queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for delivery := range deliveries {
		var m Movement
		err := json.Unmarshal(delivery.Body, &m)
		if err == nil {
			err = repository.Apply(ctx, m)
		}
		if err != nil {
			slog.Default().ErrorContext(ctx, "bad movement", "error", err)
		}
		if err := delivery.Ack(false); err != nil {
			return err
		}
	}
	return nil
}
