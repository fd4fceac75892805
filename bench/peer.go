package bench

import (
	"context"
	"errors"
	"fmt"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
)

// consumeWatermill is the same handler as that of the hand-written loop, on
// watermill's router and its Kafka subscriber. The subscriber gives one message
// of each partition at a time, so that as many run at once as there are
// partitions; it commits offsets in the background once a second.
func consumeWatermill(ctx context.Context, j *job) (err error) {
	config := wmkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	subscriber, err := wmkafka.NewSubscriber(wmkafka.SubscriberConfig{
		Brokers: j.topic.brokers, ConsumerGroup: j.group,
		Unmarshaler: wmkafka.DefaultMarshaler{}, OverwriteSaramaConfig: config,
	}, watermill.NopLogger{})
	if err != nil {
		return fmt.Errorf("watermill: %w", err)
	}
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return fmt.Errorf("watermill: %w", err)
	}
	failed := make(chan error, 1)
	//nolint:contextcheck // A message brings its own context, which the router derives from Run's.
	router.AddConsumerHandler("billing", j.topic.name, subscriber, func(m *message.Message) error {
		if err := j.bookByHand(m.Context(), m.Payload); err != nil {
			select {
			case failed <- err:
			default:
			}
			return err
		}
		j.meter.commit(1)
		j.meter.done(scheduledIn(m.Metadata.Get(scheduledHeader)))
		return nil
	})
	j.start()
	running, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- router.Run(running) }()
	select {
	case <-j.meter.full:
		// A subscriber that is closed forgets what it has not committed.
		err = j.topic.waitCommitted(ctx, j.group)
	case err = <-failed:
	case <-ctx.Done():
		err = context.Cause(ctx)
	case err = <-ended:
		return errors.Join(err, errors.New("watermill: the router ended before everything was done"))
	}
	return errors.Join(err, router.Close(), <-ended)
}
