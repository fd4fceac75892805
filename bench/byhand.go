package bench

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/integration_test/orders"
)

// consumeByHand is the typical hand-written loop: a reader and a goroutine for
// each worker, and for each message BEGIN, the key, the work, COMMIT.
func consumeByHand(ctx context.Context, j *job) error { return readByHand(ctx, j, j.bookByHand) }

func readByHand(ctx context.Context, j *job, book func(context.Context, []byte) error) error {
	return eachReader(ctx, j, func(ctx context.Context, r *kafka.Reader) error {
		for {
			m, err := r.FetchMessage(ctx)
			if err != nil {
				return fmt.Errorf("fetch: %w", err)
			}
			if err := book(ctx, m.Value); err != nil {
				return err
			}
			j.meter.commit(1)
			if err := r.CommitMessages(ctx, m); err != nil {
				return fmt.Errorf("commit the offset: %w", err)
			}
			j.meter.done(scheduledAt(m.Headers))
		}
	})
}

const insertKey = `insert into processed_messages (consumer, message_key) values ($1, $2) on conflict do nothing`

func (j *job) bookByHand(ctx context.Context, body []byte) error {
	var e orders.Event
	if err := json.Unmarshal(body, &e); err != nil {
		return fmt.Errorf("decode: %w", err)
	}
	tx, err := j.pool.Begin(ctx)
	if err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	defer func() { _ = tx.Rollback(ctx) }() // After a commit it does nothing.
	tag, err := tx.Exec(ctx, insertKey, consumerName, e.OrderID+"/"+e.EventType)
	if err != nil {
		return fmt.Errorf("insert the key: %w", err)
	}
	if tag.RowsAffected() == 1 {
		if err := j.handle(ctx, tx, e); err != nil {
			return fmt.Errorf("handler: %w", err)
		}
	}
	if err := tx.Commit(ctx); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}
