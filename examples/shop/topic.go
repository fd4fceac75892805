package main

import (
	"context"
	"strings"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// openers returns the two ends of the topic that carries the shop's events from the outbox to the ledger. The form of the
// address chooses the broker. A real service has only one of these cases.
func openers(cfg config) (source ackafter.Opener, publisher outbox.Opener) {
	addresses := strings.Split(cfg.brokers, ",")
	switch {
	case cfg.brokers == "":
		queue := memory.New("orders", nil)
		source = func(context.Context) (broker.Source, error) { return queue.Source(), nil }
		publisher = func(context.Context) (broker.Publisher, error) { return queue.Publisher(), nil }
	case strings.HasPrefix(cfg.brokers, "amqp"):
		source = func(ctx context.Context) (broker.Source, error) {
			return rabbitmq.Open(ctx, addresses, cfg.topic, &rabbitmq.Config{AckTimeout: cfg.lease})
		}
		publisher = func(ctx context.Context) (broker.Publisher, error) {
			return rabbitmq.OpenPublisher(ctx, addresses, "", &rabbitmq.PublisherConfig{RoutingKey: cfg.topic})
		}
	case strings.Contains(cfg.brokers, "://"):
		source = func(ctx context.Context) (broker.Source, error) {
			return sqs.Open(ctx, cfg.topic, &sqs.Config{Endpoint: cfg.brokers, VisibilityTimeout: cfg.lease})
		}
		publisher = func(ctx context.Context) (broker.Publisher, error) {
			return sqs.OpenPublisher(ctx, cfg.topic, &sqs.PublisherConfig{Endpoint: cfg.brokers})
		}
	default:
		source = func(ctx context.Context) (broker.Source, error) {
			return kafka.Open(ctx, addresses, cfg.topic, []string{cfg.topic}, nil)
		}
		publisher = func(ctx context.Context) (broker.Publisher, error) {
			return kafka.OpenPublisher(ctx, addresses, cfg.topic, nil)
		}
	}
	return source, publisher
}
