package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// brokerTarget publishes copies of messages.
type brokerTarget struct {
	brokers   *brokers
	to        endpoint
	dryRun    bool
	placement *placement // nil unless the target is a topic
	publisher interface {
		broker.Publisher
		Close(ctx context.Context) error
	}
	layerNotes display.Notes
}

// open opens the publisher. After an error, the target must not be used.
func (t *brokerTarget) open(ctx context.Context) (err error) {
	b := t.brokers
	switch t.to.kind {
	case onKafka:
		addresses, cfg, err := b.kafkaSettings()
		if err != nil {
			return err
		}
		forPublisher := cfg.ForPublisher()
		forPublisher.Partitioner = t.placement
		t.publisher, err = kafka.OpenPublisher(ctx, addresses, t.to.name, forPublisher)
		return err
	case onSQS:
		t.publisher, err = sqs.OpenPublisher(ctx, t.to.name, &sqs.PublisherConfig{Region: b.region, Endpoint: b.endpoint, Logger: b.p.Logger()})
		return err
	}
	urls, err := b.rabbitURLs()
	if err != nil {
		return err
	}
	cfg := &rabbitmq.PublisherConfig{ClientID: "ackafter-replay", Logger: b.p.Logger()}
	exchange := t.to.name
	if t.to.kind == onRabbitMQ {
		// A real run finds out with its first message.
		cfg.RoutingKey = t.to.name
		cfg.CheckQueue = t.dryRun
		exchange = ""
	}
	t.publisher, err = rabbitmq.OpenPublisher(ctx, urls, exchange, cfg)
	return err
}

func (t *brokerTarget) write(ctx context.Context, ds []*broker.Delivery) (unconfirmed int, err error) {
	groups := map[int][]*broker.Message{}
	for _, d := range ds {
		partition := anyPartition
		if t.placement != nil {
			if partition, err = t.placement.place(d.Message); err != nil {
				return 0, err
			}
		}
		m := t.brokers.asProduced(d, t.to.kind, &t.layerNotes)
		groups[partition] = append(groups[partition], inbox.NewReplay(m, t.brokers.p.Clock()))
	}
	if t.dryRun {
		return 0, nil
	}
	for partition, copies := range groups {
		if t.placement != nil {
			t.placement.forced = partition
		}
		if err := t.publisher.Publish(ctx, copies...); err != nil {
			return len(ds), fmt.Errorf("publish: %w", err)
		}
	}
	return 0, nil
}

func (t *brokerTarget) notes() []string {
	if t.placement == nil {
		return t.layerNotes
	}
	return slices.Concat(t.layerNotes, t.placement.notes())
}

func (t *brokerTarget) close(ctx context.Context) error { return t.publisher.Close(ctx) }
