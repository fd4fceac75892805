// Command publish sends a message from a handler through the outbox. The handler fails once, the order
// arrives three times, and the broker's first confirmation is lost. The warehouse still ships once.
//
// It needs no server: the queue is in memory, and the tables are in a temporary SQLite file.
//
//	go run ./examples/publish
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

var quiet = slog.New(slog.DiscardHandler)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "publish:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer) error {
	dir, err := os.MkdirTemp("", "ackafter-publish-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(dir, "shop.db")))
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	store, err := inboxsql.New(db) //nolint:contextcheck // It asks the driver, not the database.
	if err != nil {
		return err
	}
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	box, err := outbox.New(store, &outbox.Config{Logger: quiet})
	if err != nil {
		return err
	}
	if err := takeOrders(ctx, out, store, box); err != nil {
		return err
	}
	shipments := memory.New("shipments", nil)
	if err := relay(ctx, box, shipments); err != nil {
		return err
	}
	return ship(ctx, out, store, shipments)
}

// takeOrders handles one order three times: a failure, a success and a replay.
func takeOrders(ctx context.Context, out io.Writer, store *inboxsql.Store, box *outbox.Outbox[*sql.Tx]) error {
	runs := 0
	orders, err := inbox.New(store, "orders", keyfunc.JSON("orderId"), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		if err := box.Add(ctx, tx, outbox.Message{Destination: "shipments", Key: []byte(m.MessageKey), Body: m.Body}); err != nil {
			return err
		}
		if runs++; runs == 1 {
			return errors.New("the rollback removes the message too")
		}
		return nil
	}, &inbox.Config{Logger: quiet})
	if err != nil {
		return err
	}
	for range 3 {
		if result, err := orders.Process(ctx, &broker.Message{Body: []byte(`{"orderId":"A1"}`)}); err != nil {
			_, _ = fmt.Fprintln(out, "order A1: failed")
		} else {
			_, _ = fmt.Fprintln(out, "order A1:", result.Outcome)
		}
	}
	return nil
}

// relay runs the outbox until the broker has confirmed a message. A service runs it as long as it lives.
func relay(ctx context.Context, box *outbox.Outbox[*sql.Tx], shipments *memory.Queue) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	return box.Run(ctx, map[string]broker.Publisher{"shipments": &lossyPublisher{queue: shipments, confirmed: stop}})
}

// lossyPublisher stores every message, but loses its first confirmation.
type lossyPublisher struct {
	queue     *memory.Queue
	calls     int
	confirmed func()
}

// Publish implements broker.Publisher.
func (p *lossyPublisher) Publish(_ context.Context, messages ...*broker.Message) error {
	p.queue.Publish(messages...)
	if p.calls++; p.calls == 1 {
		return errors.New("connection reset")
	}
	p.confirmed()
	return nil
}

// ship consumes the queue until it is empty. The outbox's id is the key.
func ship(ctx context.Context, out io.Writer, store *inboxsql.Store, shipments *memory.Queue) error {
	warehouse, err := inbox.New(store, "warehouse", outbox.KeyFunc(), func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
		order, _ := m.Headers.Get(outbox.HeaderCause)
		_, _ = fmt.Fprintf(out, "%d messages; the warehouse ships order %s\n", shipments.Stats().Published, order)
		return nil
	}, &inbox.Config{Logger: quiet})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- warehouse.Run(ctx, shipments.Source()) }()
	drained := shipments.Drained(ctx)
	stop()
	return errors.Join(drained, <-done)
}
