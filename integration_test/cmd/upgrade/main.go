// Command upgrade is the consumer that TestRollingUpgrade builds against several
// releases, so it may use only the API of the first one:
//
//	upgrade inboxpgx|inboxsql DATABASE
//
// It consumes each line of standard input as a message, and echoes the line
// after the ack.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	"golang.org/x/sync/errgroup"
	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

const insert = "insert into effects (key) values ($1)"

func main() {
	run := onSQL
	if os.Args[1] == "inboxpgx" {
		run = onPgx
	}
	if err := run(os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func onPgx(url string) error {
	pool, err := pgxpool.New(context.Background(), url)
	if err != nil {
		return err
	}
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	return consume(store, func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		_, err := tx.Exec(ctx, insert, m.MessageKey)
		return err
	})
}

func onSQL(url string) error {
	driver := "pgx"
	if path, ok := strings.CutPrefix(url, "sqlite:"); ok {
		driver, url = "sqlite", inboxsql.SQLiteDSN(path)
	}
	db, err := sql.Open(driver, url)
	if err != nil {
		return err
	}
	store, err := inboxsql.New(db)
	if err != nil {
		return err
	}
	return consume(store, func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		_, err := tx.ExecContext(ctx, insert, m.MessageKey)
		return err
	})
}

func consume[Tx any](store inbox.Store[Tx], handler inbox.Handler[Tx]) error {
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), handler, nil)
	if err != nil {
		return err
	}
	queue := memory.New("orders", nil)
	ctx, stop := context.WithCancel(context.Background())
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return consumer.Run(ctx, queue.Source()) })
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		queue.Publish(&broker.Message{Body: []byte(lines.Text())})
		// A consumer repeats Check after an outage, with statements prepared before a migration.
		if err = errors.Join(queue.Drained(ctx), store.Check(ctx)); err != nil {
			break
		}
		fmt.Println(lines.Text())
	}
	stop()
	return errors.Join(group.Wait(), err)
}
