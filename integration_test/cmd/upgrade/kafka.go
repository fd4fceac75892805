package main

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
)

// The command line
//
//	upgrade kafka inboxpgx DATABASE TOPIC BROKER...
//
// consumes a topic, in a group of the same name, until standard input ends. It prints a line for each delivery.
func init() {
	roles["kafka"] = role{onPgx: consumeKafka}
}

func consumeKafka(store *inboxpgx.Store, _ *pgxpool.Pool) error {
	handle := func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		_, err := tx.Exec(ctx, insert, m.MessageKey)
		return err
	}
	printDelivery := func(m *broker.Message) (bool, error) {
		fmt.Println(m.ID)
		return true, nil
	}
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), handle, &inbox.Config{Filter: printDelivery})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	topic := os.Args[4]
	source, err := kafka.Open(ctx, os.Args[5:], topic, []string{topic}, nil)
	if err != nil {
		return err
	}
	return consumer.Run(ctx, source)
}
