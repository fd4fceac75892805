package bench

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/integration_test/orders"
	"github.com/ackafter/ackafter/internal/process"
)

// The raw contestant sends the framework's SQL without the framework. It writes the same rows to the same table, and
// uses the readers of the hand-written loop. It has no retries, no ordering after a failure, no check for parked
// messages and no guard row. Its rate shows what PostgreSQL can do with such transactions on this machine.

// boundSQL sets the transaction's timeouts, as every ackafter batch does.
const boundSQL = `select set_config('lock_timeout', $1::text, true), set_config('statement_timeout', $1::text, true),
  set_config('idle_in_transaction_session_timeout', $2::text, true)`

// rawMessage is a decoded message.
type rawMessage struct {
	claim claim
	event orders.Event
}

func newRawMessage(m *kafka.Message) (rawMessage, error) {
	var e orders.Event
	if err := json.Unmarshal(m.Value, &e); err != nil {
		return rawMessage{}, fmt.Errorf("decode: %w", err)
	}
	fingerprint := sha256.Sum256(m.Value)
	place := m.Topic + "/" + strconv.Itoa(m.Partition)
	return rawMessage{event: e, claim: claim{
		key: e.OrderID + "|" + e.EventType, fingerprint: fingerprint[:],
		id: place + "/" + strconv.FormatInt(m.Offset, 10), source: "kafka:" + place, position: m.Offset, at: m.Time,
	}}, nil
}

// consumeRaw handles each message in a transaction of its own.
func consumeRaw(ctx context.Context, j *job) error {
	worker := process.Name()
	return eachReader(ctx, j, func(ctx context.Context, r *kafka.Reader) error {
		for {
			m, err := r.FetchMessage(ctx)
			if err != nil {
				return fmt.Errorf("fetch: %w", err)
			}
			if err := bookRaw(ctx, j, &m, worker); err != nil {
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

// bookRaw takes three round trips: BEGIN with the limits and the claim, the work, and COMMIT.
func bookRaw(ctx context.Context, j *job, message *kafka.Message, worker string) error {
	m, err := newRawMessage(message)
	if err != nil {
		return err
	}
	conn, err := j.pool.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	defer conn.Release()
	q := &pgx.Batch{}
	q.BeginTx(pgx.TxOptions{})
	q.Queue(boundSQL, "5000", "40000")
	q.Queue(claimSQL, claimArgs(&m.claim, worker)...)
	results := conn.SendBatch(ctx, q)
	tx := results.Tx()
	defer func() { _ = tx.Rollback(ctx) }() // After a commit it does nothing.
	claimed, err := readClaim(results)
	if err != nil {
		return fmt.Errorf("claim: %w", err)
	}
	if claimed {
		if _, err := tx.Exec(ctx, insertBooking, m.event.OrderID, m.event.EventType, m.event.Amount, m.event.Customer); err != nil {
			return fmt.Errorf("work: %w", err)
		}
	}
	if err := tx.Commit(ctx); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

// readClaim reads the results of the first round trip, and reports whether the key was new.
func readClaim(results pgx.BatchResults) (claimed bool, err error) {
	defer func() { err = errors.Join(err, results.Close()) }()
	for range 2 {
		if _, err := results.Exec(); err != nil {
			return false, err
		}
	}
	tag, err := results.Exec()
	return tag.RowsAffected() > 0, err
}
