package fleets_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/retry"
)

const envKafkaFleet = "CHILD_KAFKA_FLEET"

// kafkaFleetSetup is what a process of a kafkaFleet is told.
type kafkaFleetSetup struct {
	Name     string
	Database string
	Kafka    []string
	Source   kafkasource.Kind
	Topic    string
}

// kafkaFleetWork is how long the handler takes, so that a backlog outlasts a rebalance.
const kafkaFleetWork = 100 * time.Millisecond

// kafkaFleetChild books the ledger's events, with the default settings.
func kafkaFleetChild(ctx context.Context) error {
	var s kafkaFleetSetup
	if err := json.Unmarshal([]byte(os.Getenv(envKafkaFleet)), &s); err != nil {
		return fmt.Errorf("%s: %w", envKafkaFleet, err)
	}
	slog.SetDefault(slog.New(slog.NewTextHandler(os.Stderr, nil)))
	service, err := kit.OpenCitusService(ctx, s.Database, false, inbox.Config{Worker: s.Name}, func(ctx context.Context, tx kit.LedgerTx, m *inbox.Message) error {
		var e kit.LedgerEvent
		if err := json.Unmarshal(m.Body, &e); err != nil {
			return inbox.Permanent(err)
		}
		retry.Sleep(ctx, kafkaFleetWork)
		return tx.Exec(ctx, "insert into effects (lane, number, worker) values ($1, $2, $3)", string(e.Lane()), e.Number, s.Name)
	})
	if err != nil {
		return err
	}
	defer service.Close()
	source, err := s.Source.Open(ctx, s.Kafka, s.Topic, []string{s.Topic}, nil)
	if err != nil {
		return err
	}
	kit.AnnounceReady()
	return service.Consume(ctx, source)
}
