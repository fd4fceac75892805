package watermill

import (
	"context"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
	"github.com/ackafter/ackafter/recipes/internal/saramatest"
)

// unusedQueue is a poison queue that must stay empty.
type unusedQueue struct{ t *testing.T }

func (q unusedQueue) Publish(_ string, messages ...*message.Message) error {
	q.t.Errorf("a message went to the poison queue: %v", messages[0].Metadata)
	return nil
}

func (unusedQueue) Close() error { return nil }

func subscribe(topic *saramatest.Topic, config *sarama.Config) (*message.Router, message.Subscriber, error) {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return nil, nil, err
	}
	subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{
		Brokers:               topic.Brokers,
		ConsumerGroup:         topic.Name,
		Unmarshaler:           kafka.DefaultMarshaler{},
		OverwriteSaramaConfig: config,
	}, watermill.NopLogger{})
	return router, subscriber, err
}

func recipe(t *testing.T, topic *saramatest.Topic, config *sarama.Config) func(context.Context, *broker.Feed) error {
	poison, err := PoisonQueue(unusedQueue{t}, "poison")
	feedtest.Must(t, err)
	return func(ctx context.Context, feed *broker.Feed) error {
		router, subscriber, err := subscribe(topic, config)
		if err != nil {
			return err
		}
		router.AddMiddleware(poison)
		return Receive(ctx, feed, router, subscriber, topic.Name)
	}
}

func onKafka(t *testing.T) feedtest.Broker {
	topic := saramatest.NewTopic(t)
	return topic.Broker(recipe(t, topic, saramatest.Config()))
}

func TestPause(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	feedtest.Pause(t, onKafka(t))
}

func TestFailuresAndShutdown(t *testing.T) {
	t.Parallel()
	feedtest.FailuresAndShutdown(t, onKafka(t))
}
