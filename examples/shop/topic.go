package main

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxotel"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// topic carries the shop's events from the outbox to the ledger.
type topic interface {
	publisher() broker.Publisher
	consume(ctx context.Context, consumer *inbox.Consumer[*sql.Tx]) error
	lag() []inboxotel.Lag
}

// newTopic chooses the broker by the form of its address.
func newTopic(cfg config) topic {
	addresses := strings.Split(cfg.brokers, ",")
	switch {
	case cfg.brokers == "":
		return memoryTopic{memory.New("orders", nil)}
	case strings.HasPrefix(cfg.brokers, "amqp"):
		return &brokerTopic{
			openSource: func(ctx context.Context) (broker.Source, error) {
				return rabbitmq.Open(ctx, addresses, cfg.topic, &rabbitmq.Config{AckTimeout: cfg.lease})
			},
			openPublisher: func(ctx context.Context) (broker.Publisher, error) {
				return rabbitmq.OpenPublisher(ctx, addresses, "", &rabbitmq.PublisherConfig{RoutingKey: cfg.topic})
			},
		}
	case strings.Contains(cfg.brokers, "://"):
		return &brokerTopic{
			openSource: func(ctx context.Context) (broker.Source, error) {
				return sqs.Open(ctx, cfg.topic, &sqs.Config{Endpoint: cfg.brokers, VisibilityTimeout: cfg.lease})
			},
			openPublisher: func(ctx context.Context) (broker.Publisher, error) {
				return sqs.OpenPublisher(ctx, cfg.topic, &sqs.PublisherConfig{Endpoint: cfg.brokers})
			},
		}
	}
	return &brokerTopic{
		openSource: func(ctx context.Context) (broker.Source, error) {
			return kafka.Open(ctx, addresses, cfg.topic, []string{cfg.topic}, nil)
		},
		openPublisher: func(ctx context.Context) (broker.Publisher, error) {
			return kafka.OpenPublisher(ctx, addresses, cfg.topic, nil)
		},
	}
}

// brokerTopic connects in the background, so the API starts while the broker is down.
type brokerTopic struct {
	openSource    func(context.Context) (broker.Source, error)
	openPublisher func(context.Context) (broker.Publisher, error)
	kafka         atomic.Pointer[kafka.Source] // Only Kafka's source knows its lag.
}

func (t *brokerTopic) publisher() broker.Publisher { return outbox.Opener(t.openPublisher) }

func (t *brokerTopic) consume(ctx context.Context, consumer *inbox.Consumer[*sql.Tx]) error {
	source, err := t.openSource(ctx) // It waits for the broker.
	if err != nil && ctx.Err() != nil {
		return nil //nolint:nilerr // The service was stopped meanwhile.
	} else if err != nil {
		return err
	}
	if source, ok := source.(*kafka.Source); ok {
		t.kafka.Store(source)
	}
	return consumer.Run(ctx, source)
}

func (t *brokerTopic) lag() (lags []inboxotel.Lag) {
	if source := t.kafka.Load(); source != nil {
		for _, p := range source.Stats().Partitions {
			lags = append(lags, inboxotel.Lag{Source: fmt.Sprintf("kafka:%s/%d", p.Topic, p.Partition), Messages: p.Lag, Oldest: p.Oldest})
		}
	}
	return lags
}

// memoryTopic lets you try the shop without a broker.
type memoryTopic struct{ queue *memory.Queue }

func (t memoryTopic) publisher() broker.Publisher { return t.queue.Publisher() }

func (t memoryTopic) consume(ctx context.Context, consumer *inbox.Consumer[*sql.Tx]) error {
	return consumer.Run(ctx, t.queue.Source())
}

func (t memoryTopic) lag() []inboxotel.Lag {
	stats := t.queue.Stats()
	return []inboxotel.Lag{{Source: "memory:orders", Messages: int64(stats.Published - stats.Acked)}}
}
