package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/integration_test/orders"
)

// The raw contestants send the framework's SQL without the framework. They write
// the same rows to the same table in the same number of round trips, and use the
// readers of the hand-written loop. They have no retries, no ordering after a
// failure, no check for parked messages and no guard row. Their rate shows what
// PostgreSQL can do with such transactions on this machine.

// boundSQL sets the transaction's timeouts, as every ackafter batch does.
const boundSQL = `select set_config('lock_timeout', $1::text, true), set_config('statement_timeout', $1::text, true),
  set_config('idle_in_transaction_session_timeout', $2::text, true)`

// rawMessage is a message as the raw contestants have it after decoding.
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

// rawWork is the business work for the messages of a transaction that are new.
type rawWork func(ctx context.Context, tx pgx.Tx, fresh []rawMessage) error

// consumeRaw reads and commits size messages at a time.
func consumeRaw(size int, work rawWork) func(context.Context, *job) error {
	return func(ctx context.Context, j *job) error {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("raw: %w", err)
		}
		worker := host + ":" + strconv.Itoa(os.Getpid())
		return eachReader(ctx, j, func(ctx context.Context, r *kafka.Reader) error {
			for {
				messages, err := fetchBatch(ctx, r, size)
				if err != nil {
					return err
				}
				if err := bookRaw(ctx, j, messages, worker, work); err != nil {
					return err
				}
				j.meter.commit(len(messages))
				if err := r.CommitMessages(ctx, messages[len(messages)-1]); err != nil {
					return fmt.Errorf("commit the offset: %w", err)
				}
				for _, m := range messages {
					j.meter.done(scheduledAt(m.Headers))
				}
			}
		})
	}
}

// bookRaw handles messages in one transaction: one round trip for BEGIN, the
// limits and the claims, then the work, then COMMIT.
func bookRaw(ctx context.Context, j *job, messages []kafka.Message, worker string, work rawWork) (err error) {
	batch := make([]rawMessage, len(messages))
	for i := range messages {
		if batch[i], err = newRawMessage(&messages[i]); err != nil {
			return err
		}
	}
	slices.SortFunc(batch, func(a, b rawMessage) int { return cmp.Compare(a.claim.key, b.claim.key) })
	claims := make([]claim, len(batch))
	for i := range batch {
		claims[i] = batch[i].claim
	}
	conn, err := j.pool.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	defer conn.Release()
	q := &pgx.Batch{}
	q.BeginTx(pgx.TxOptions{})
	q.Queue(boundSQL, "5000", "40000")
	q.Queue(claimSQL, claimArgs(claims, worker)...)
	results := conn.SendBatch(ctx, q)
	tx := results.Tx()
	defer func() { _ = tx.Rollback(ctx) }() // After a commit it does nothing.
	fresh, err := readRaw(results, batch)
	if err != nil {
		return fmt.Errorf("claim: %w", err)
	}
	if len(fresh) > 0 {
		if err := work(ctx, tx, fresh); err != nil {
			return fmt.Errorf("work: %w", err)
		}
	}
	if err := tx.Commit(ctx); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

// readRaw reads the results of the first round trip and returns the new messages.
func readRaw(results pgx.BatchResults, batch []rawMessage) (fresh []rawMessage, err error) {
	defer func() { err = errors.Join(err, results.Close()) }()
	for range 2 {
		if _, err := results.Exec(); err != nil {
			return nil, err
		}
	}
	rows, err := results.Query()
	if err != nil {
		return nil, err
	}
	taken := make(map[string]bool, len(batch))
	var key string
	if _, err := pgx.ForEachRow(rows, []any{&key}, func() error {
		taken[key] = true
		return nil
	}); err != nil {
		return nil, err
	}
	for _, m := range batch {
		if taken[m.claim.key] {
			fresh = append(fresh, m)
		}
	}
	return fresh, nil
}

// bookEachRaw runs the work of each message without a savepoint. It is for
// transactions with one message.
func bookEachRaw(ctx context.Context, tx pgx.Tx, fresh []rawMessage) error {
	for _, m := range fresh {
		if _, err := tx.Exec(ctx, insertBooking, m.event.OrderID, m.event.EventType, m.event.Amount, m.event.Customer); err != nil {
			return err
		}
	}
	return nil
}
