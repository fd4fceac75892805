package relay_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/rabbitmq"
)

// relayToKafka stands in the comment of package outbox, and openEvents in docs/outbox.md.
func relayToKafka(ctx context.Context, box *outbox.Outbox[pgx.Tx], brokers []string, topic string, cfg *kafka.PublisherConfig) error {
	events := outbox.Opener(func(ctx context.Context) (broker.Publisher, error) {
		return kafka.OpenPublisher(ctx, brokers, topic, cfg)
	})
	return box.Run(ctx, map[string]broker.Publisher{"events": events})
}

func openEvents(ctx context.Context, urls []string, exchange string) (*rabbitmq.Publisher, error) {
	return rabbitmq.OpenPublisher(ctx, urls, exchange, &rabbitmq.PublisherConfig{AllowUnroutable: true})
}

func TestOutboxStartsWhileKafkaIsDown(t *testing.T) {
	t.Parallel()
	tp, r := kit.NewTopic(t, servers.Kafka(t), 1), newOutboxRig(t)
	proxy := cutproxy.New(t, tp.Brokers[0])
	proxy.Refuse(true)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- relayToKafka(ctx, r.box, tp.Brokers, tp.Name, &kafka.PublisherConfig{Dial: proxy.Dial, Logger: testenv.Logger(t)})
	}()
	defer func() {
		if stop(); <-done != nil {
			t.Error("Run has failed")
		}
	}()
	r.add("a", "1", "2")
	kit.Eventually(t, time.Minute, "it is ready, and Health names the failure", func() bool {
		h := r.box.Health()
		return h.Ready() && h.Outbox[0].Err != nil
	})
	proxy.Refuse(false)
	if r.awaitEmpty(); tp.Records() != 2 {
		t.Errorf("the topic has %d records, want 2", tp.Records())
	}
}
