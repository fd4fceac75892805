package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/outbox"
)

// The role "outbox" obeys these lines of standard input, and echoes each when it is done:
//
//	add KEY BODY   commits a message
//	start          starts the relay, which publishes to the table "published"
//	stop           stops the relay
func init() {
	config := &outbox.Config{PollInterval: 20 * time.Millisecond}
	roles["outbox"] = role{
		onPgx: func(store *inboxpgx.Store, pool *pgxpool.Pool) error {
			box, err := outbox.New(store, config)
			if err != nil {
				return err
			}
			return serveOutbox(box, stdlib.OpenDBFromPool(pool), func(ctx context.Context, fn func(pgx.Tx) error) error {
				return pgx.BeginFunc(ctx, pool, fn)
			})
		},
		onSQL: func(store *inboxsql.Store, db *sql.DB) error {
			box, err := outbox.New(store, config)
			if err != nil {
				return err
			}
			return serveOutbox(box, db, func(ctx context.Context, fn func(*sql.Tx) error) error {
				tx, err := db.BeginTx(ctx, nil)
				if err != nil {
					return err
				}
				if err := fn(tx); err != nil {
					return errors.Join(err, tx.Rollback())
				}
				return tx.Commit()
			})
		},
	}
}

func serveOutbox[Tx any](box *outbox.Outbox[Tx], db *sql.DB, transact func(context.Context, func(Tx) error) error) error {
	const destination = "orders"
	var err error
	ctx := context.Background()
	var stop func() error
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch words := strings.Fields(lines.Text()); words[0] {
		case "add":
			err = transact(ctx, func(tx Tx) error {
				return box.Add(ctx, tx, outbox.Message{Destination: destination, Key: []byte(words[1]), Body: []byte(words[2])})
			})
		case "start":
			running, cancel := context.WithCancel(ctx)
			done := make(chan error, 1)
			go func() { done <- box.Run(running, map[string]broker.Publisher{destination: tablePublisher{db}}) }()
			stop = func() error {
				cancel()
				return <-done
			}
		case "stop":
			err = stop()
		}
		if err != nil {
			return err
		}
		fmt.Println(lines.Text())
	}
	return nil
}

// tablePublisher is a broker that all processes share. It numbers the messages of each key as they arrive.
type tablePublisher struct{ db *sql.DB }

func (p tablePublisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	const publish = "insert into published (lane, id, body, arrival) values ($1, $2, $3, $4)"
	for _, m := range messages {
		var arrival int
		if err := p.db.QueryRowContext(ctx, spell("select count(*) from published where lane = $1"), string(m.Key)).Scan(&arrival); err != nil {
			return err
		}
		id, _ := m.Headers.Get(outbox.HeaderID)
		if _, err := p.db.ExecContext(ctx, spell(publish), string(m.Key), string(id), string(m.Body), strconv.Itoa(arrival)); err != nil {
			return err
		}
	}
	return nil
}
