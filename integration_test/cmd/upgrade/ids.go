package main

import (
	"context"
	"database/sql"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// The role "answer" handles a message that is always the same, adds an answer to the outbox, and exits.
func init() {
	roles["answer"] = role{
		onPgx: func(store *inboxpgx.Store, _ *pgxpool.Pool) error {
			box, err := outbox.New(store, nil)
			if err != nil {
				return err
			}
			return answer[pgx.Tx](store, box)
		},
		onSQL: func(store *inboxsql.Store, _ *sql.DB) error {
			box, err := outbox.New(store, nil)
			if err != nil {
				return err
			}
			return answer[*sql.Tx](store, box)
		},
	}
}

func answer[Tx any](store inbox.Store[Tx], box *outbox.Outbox[Tx]) error {
	consumer, err := inbox.New(store, "answers", keyfunc.JSON("id"), func(ctx context.Context, tx Tx, _ *inbox.Message) error {
		return box.Add(ctx, tx, outbox.Message{Destination: "answers", Headers: broker.Headers{{Name: "type", Value: []byte("paid")}}})
	}, nil)
	if err != nil {
		return err
	}
	sent := time.Date(2024, 5, 6, 7, 8, 9, 0, time.UTC)
	_, err = consumer.Process(context.Background(), &broker.Message{ID: "m1", Time: sent, Body: []byte(`{"id":1}`)})
	return err
}
