package watermill

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
	"github.com/ackafter/ackafter/recipes/internal/saramatest"
)

func TestScenario(t *testing.T) {
	t.Parallel()
	sourcetest.Run(t, newQueue)
}

func newQueue(t *testing.T) sourcetest.Queue {
	topic := saramatest.NewTopic(t)
	byOrder := kafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) { return msg.Metadata.Get("partition"), nil })
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Brokers: topic.Brokers, Marshaler: byOrder, OverwriteSaramaConfig: saramatest.Config()}, watermill.NopLogger{})
	feedtest.Must(t, err)
	t.Cleanup(func() { feedtest.Must(t, publisher.Close()) })
	return sourcetest.Queue{
		Backlog: 1000,
		Publish: func(_ context.Context, events ...sourcetest.Event) error {
			messages := make([]*message.Message, len(events))
			for i, e := range events {
				messages[i] = message.NewMessage(watermill.NewUUID(), e.Body())
				messages[i].Metadata.Set("partition", e.Order)
			}
			return publisher.Publish(topic.Name, messages...)
		},
		Open: func(_ context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			config := saramatest.ConfigWith(dial)
			config.Consumer.MaxProcessingTime = 5 * time.Millisecond // as the page advises
			return broker.NewFedSource(recipe(t, topic, config), nil), nil
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			router, subscriber, err := subscribe(topic, saramatest.Config())
			if err != nil {
				return err
			}
			defer subscriber.Close()
			router.AddConsumerHandler("plain", topic.Name, subscriber, func(msg *message.Message) error { return handle(msg.Payload) })
			return router.Run(ctx)
		},
	}
}
