// Command consumer handles two messages on SQLite, in one batch if it can. The first COMMIT, or the second message's
// first attempt, fails. It prints a line for each message that is finished before its write is committed, and one for the
// error of the entry point.
//
//	consumer FILE run|process|park commit|handler
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
)

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Println("error:", err)
	}
}

func run(file, entryPoint, failure string) error {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(file))
	if err != nil {
		return err
	}
	defer db.Close()
	store, err := inboxsql.New(db)
	if err != nil {
		return err
	}
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	if _, err := db.ExecContext(ctx, `create table bookings (id text)`); err != nil {
		return err
	}
	failing := &failingStore{Store: store}
	failing.failsNextCommit.Store(failure == "commit")
	book := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		if failure == "handler" && m.ID == "second" && m.Attempt == 1 {
			return errors.New("the handler fails")
		}
		_, err := tx.ExecContext(ctx, `insert into bookings values (?)`, m.ID)
		return err
	}
	consumer, err := inbox.New(failing, "billing", keyfunc.JSON("id"), book, &inbox.Config{Workers: 1, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	a := &auditor{db: db, stop: stop}
	for _, id := range []string{"first", "second"} {
		m := &broker.Message{ID: id, Body: fmt.Appendf(nil, `{"id":%q}`, id)}
		a.waiting = append(a.waiting, broker.NewDelivery(context.Background(), m, "", a))
	}
	if entryPoint == "run" {
		return consumer.Run(ctx, a)
	}
	for _, d := range a.waiting {
		if entryPoint == "park" {
			_, err = consumer.Park(ctx, d.Message, nil)
		} else {
			_, err = consumer.Process(ctx, d.Message)
		}
		if err != nil {
			return err
		}
		if err := a.Ack(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

// auditor is a source that compares each ack with the tables.
type auditor struct {
	db      *sql.DB
	stop    func()
	waiting []*broker.Delivery
	acks    atomic.Int64
}

func (a *auditor) Receive(ctx context.Context, _ int) ([]*broker.Delivery, error) {
	deliveries := a.waiting
	a.waiting = nil
	if deliveries == nil {
		<-ctx.Done()
	}
	return deliveries, ctx.Err()
}

func (a *auditor) Ack(ctx context.Context, d *broker.Delivery) error {
	var rows int
	const count = `select (select count(*) from bookings where id = ?1) + (select count(*) from inbox_parked where message_id = ?1)`
	if err := a.db.QueryRowContext(context.WithoutCancel(ctx), count, d.Message.ID).Scan(&rows); err != nil {
		panic(err)
	}
	if rows == 0 {
		fmt.Println("lost:", d.Message.ID)
	}
	if a.acks.Add(1) == 2 || rows == 0 {
		a.stop()
	}
	return nil
}

func (a *auditor) Nack(context.Context, *broker.Delivery, time.Duration) error { return nil }
func (a *auditor) Close(context.Context) error                                 { return nil }

type failingStore struct {
	*inboxsql.Store
	failsNextCommit atomic.Bool
}

func (s *failingStore) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[*sql.Tx], error) {
	batch, err := s.Store.Begin(ctx, claims, o)
	if err == nil && s.failsNextCommit.Swap(false) {
		return failingCommit{batch}, nil
	}
	return batch, err
}

type failingCommit struct{ driver.Batch[*sql.Tx] }

func (b failingCommit) Commit(context.Context) error {
	b.Abort()
	return driver.ErrCommitUnknown
}
