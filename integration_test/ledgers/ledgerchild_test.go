package ledgers_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
)

// ledgerChild consumes and purges, and may relay.
func ledgerChild(ctx context.Context) error {
	var s kit.LedgerSetup
	if err := json.Unmarshal([]byte(os.Getenv(kit.EnvLedger)), &s); err != nil {
		return fmt.Errorf("%s: %w", kit.EnvLedger, err)
	}
	events, err := os.OpenFile(s.Events, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer events.Close()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg := inbox.Config{
		Workers: 3, BatchSize: s.BatchSize, Logger: log, Hooks: []inbox.Hook{kit.ChaosHook{Events: events}},
		Parking: inbox.Parking{Hold: 100 * time.Millisecond, Poll: 500 * time.Millisecond, Lease: kit.ChaosParked},
		// The grace can be short because no message has a key that expires.
		Purge: inbox.Purge{Every: 200 * time.Millisecond, Grace: 500 * time.Millisecond, Limit: 200},
	}
	var service *kit.LedgerService
	if s.MySQL {
		service, err = openMySQLService(s.Database, s.Isolation, cfg, bookOnMySQL) //nolint:contextcheck // It asks the database nothing.
	} else {
		service, err = kit.OpenCitusService(ctx, s.Database, s.SQL, cfg, bookCitusEvent)
	}
	if err != nil {
		return err
	}
	defer service.Close()
	out, err := kafka.OpenPublisher(ctx, s.Kafka, s.Out, &kafka.PublisherConfig{MaxBackoff: time.Second, Logger: log})
	if err != nil {
		return err
	}
	in, err := s.Source.Open(ctx, s.Kafka, s.In, []string{s.In}, &kafka.Config{
		SessionTimeout: kit.ChainTimeout, HeartbeatInterval: kit.ChainTimeout / 10, MaxBackoff: time.Second, Logger: log,
	})
	if err != nil {
		return err
	}
	kit.AnnounceReady()
	if !s.Relay {
		return errors.Join(service.Consume(ctx, in), out.Close(context.WithoutCancel(ctx)))
	}
	ctx, stop := context.WithCancel(ctx)
	relayed := make(chan error, 1)
	go func() {
		defer stop()
		relayed <- service.Relay(ctx, map[string]broker.Publisher{kit.ChainDestination: out})
	}()
	err = service.Consume(ctx, in)
	stop()
	return errors.Join(err, <-relayed, out.Close(context.WithoutCancel(ctx)))
}

func bookCitusEvent(ctx context.Context, tx kit.LedgerTx, m *inbox.Message) error {
	var e kit.LedgerEvent
	if err := json.Unmarshal(m.Body, &e); err != nil {
		return inbox.Permanent(err)
	}
	if err := tx.Exec(ctx, "insert into effects (tenant, id, fails, attempt) values ($1, $2, $3, $4)", e.Tenant, e.ID, e.Fails, m.Attempt); err != nil {
		return err
	}
	if err := tx.Exec(ctx, `update accounts set balance = balance + $3, events = events + 1, misplaced = misplaced + (events <> $4)::int
		where tenant = $1 and account = $2`, e.Tenant, e.Account, e.Amount, e.Number); err != nil {
		return err
	}
	if err := tx.Add(ctx, outbox.Message{Destination: kit.ChainDestination, Key: e.Lane(), Body: m.Body}); err != nil {
		return err
	}
	if e.Fails && m.Attempt == 1 {
		return inbox.RetryAfter(kit.ErrWantedByEvent, 200*time.Millisecond) // Longer than Hold, so it is parked.
	}
	return nil
}
