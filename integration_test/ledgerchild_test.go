package integration_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
)

const envLedger = "CHILD_LEDGER"

// ledgerSetup is what a process of the ledger is told.
type ledgerSetup struct {
	SQL       bool // use inboxsql instead of inboxpgx
	MySQL     bool
	Isolation sql.IsolationLevel // on MySQL
	Relay     bool
	BatchSize int
	Database  string
	Kafka     []string
	Source    kafkasource.Kind
	In, Out   string // topics
	Events    string // the file of chaosHook
}

// ledgerEvent is the body of a message. All tenants use the same ids.
type ledgerEvent struct {
	ID      string `json:"id"`
	Tenant  string
	Account int
	Number  int // counts an account's events from 0
	Amount  int
	Fails   bool // in its first attempt, after its writes
}

func (e ledgerEvent) lane() []byte { return fmt.Appendf(nil, "%s/%d", e.Tenant, e.Account) }

var errWantedByEvent = errors.New("the event wants its first attempt to fail")

// ledgerChild consumes and purges, and may relay.
func ledgerChild(ctx context.Context) error {
	var s ledgerSetup
	if err := json.Unmarshal([]byte(os.Getenv(envLedger)), &s); err != nil {
		return fmt.Errorf("%s: %w", envLedger, err)
	}
	events, err := os.OpenFile(s.Events, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer events.Close()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg := inbox.Config{
		Workers: 3, BatchSize: s.BatchSize, Logger: log, Hooks: []inbox.Hook{chaosHook{events}},
		Parking: inbox.Parking{Hold: 100 * time.Millisecond, Poll: 500 * time.Millisecond, Lease: chaosParked},
		// The grace can be short because no message has a key that expires.
		Purge: inbox.Purge{Every: 200 * time.Millisecond, Grace: 500 * time.Millisecond, Limit: 200},
	}
	var service *ledgerService
	if s.MySQL {
		service, err = openMySQLService(s.Database, s.Isolation, cfg, bookOnMySQL) //nolint:contextcheck // It asks the database nothing.
	} else {
		service, err = openCitusService(ctx, s.Database, s.SQL, cfg, bookCitusEvent)
	}
	if err != nil {
		return err
	}
	defer service.close()
	out, err := kafka.OpenPublisher(ctx, s.Kafka, s.Out, &kafka.PublisherConfig{MaxBackoff: time.Second, Logger: log})
	if err != nil {
		return err
	}
	in, err := s.Source.Open(ctx, s.Kafka, s.In, []string{s.In}, &kafka.Config{
		SessionTimeout: chainTimeout, HeartbeatInterval: chainTimeout / 10, MaxBackoff: time.Second, Logger: log,
	})
	if err != nil {
		return err
	}
	announceReady()
	if !s.Relay {
		return errors.Join(service.consume(ctx, in), out.Close(context.WithoutCancel(ctx)))
	}
	ctx, stop := context.WithCancel(ctx)
	relayed := make(chan error, 1)
	go func() {
		defer stop()
		relayed <- service.relay(ctx, map[string]broker.Publisher{chainDestination: out})
	}()
	err = service.consume(ctx, in)
	stop()
	return errors.Join(err, <-relayed, out.Close(context.WithoutCancel(ctx)))
}

func bookCitusEvent(ctx context.Context, tx ledgerTx, m *inbox.Message) error {
	var e ledgerEvent
	if err := json.Unmarshal(m.Body, &e); err != nil {
		return inbox.Permanent(err)
	}
	if err := tx.exec(ctx, "insert into effects (tenant, id, fails, attempt) values ($1, $2, $3, $4)", e.Tenant, e.ID, e.Fails, m.Attempt); err != nil {
		return err
	}
	if err := tx.exec(ctx, `update accounts set balance = balance + $3, events = events + 1, misplaced = misplaced + (events <> $4)::int
		where tenant = $1 and account = $2`, e.Tenant, e.Account, e.Amount, e.Number); err != nil {
		return err
	}
	if err := tx.add(ctx, outbox.Message{Destination: chainDestination, Key: e.lane(), Body: m.Body}); err != nil {
		return err
	}
	if e.Fails && m.Attempt == 1 {
		return inbox.RetryAfter(errWantedByEvent, 200*time.Millisecond) // Longer than Hold, so it is parked.
	}
	return nil
}
