package sarama

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
	"github.com/ackafter/ackafter/recipes/internal/saramatest"
)

func TestScenario(t *testing.T) {
	t.Parallel()
	sourcetest.Run(t, newQueue)
}

func newQueue(t *testing.T) sourcetest.Queue {
	topic := saramatest.NewTopic(t)
	return sourcetest.Queue{
		Backlog: 20_000,
		Publish: topic.PublishEvents,
		Open: func(_ context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			return newSource(topic, saramatest.ConfigWith(dial)), nil
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			group, err := sarama.NewConsumerGroup(topic.Brokers, topic.Name, saramatest.Config())
			if err != nil {
				return err
			}
			return errors.Join(group.Consume(ctx, []string{topic.Name}, plainHandler(handle)), group.Close())
		},
	}
}

func newSource(topic *saramatest.Topic, config *sarama.Config) broker.Source {
	return broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
		return Receive(ctx, feed, topic.Brokers, topic.Name, []string{topic.Name}, config)
	}, nil)
}

type plainHandler func([]byte) error

func (plainHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (plainHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handle plainHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		for handle(record.Value) != nil {
			retry.Sleep(session.Context(), time.Millisecond)
		}
		session.MarkMessage(record, "")
	}
	return nil
}

func TestCooperativeRebalanceWaitsForNoBuffer(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	topic := saramatest.NewTopic(t)
	var events []sourcetest.Event
	for i := range 1000 {
		events = append(events, sourcetest.Event{Order: "a", Number: i}, sourcetest.Event{Order: "d", Number: i})
	}
	feedtest.Must(t, topic.PublishEvents(t.Context(), events...))
	var handled [2]atomic.Int32
	for member := range handled {
		config := saramatest.Config()
		config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategyCooperativeSticky()}
		source := newSource(topic, config)
		feedtest.Background(t, func(ctx context.Context) error {
			for {
				got, err := source.Receive(ctx, 1)
				if err != nil {
					return source.Close(context.WithoutCancel(ctx))
				}
				retry.Sleep(ctx, 75*time.Millisecond)
				handled[member].Add(1)
				_ = got[0].Ack(ctx)
			}
		})
		feedtest.Until(t, "the member has work", func() bool { return handled[member].Load() > 0 })
	}
	if n := int(handled[0].Load()); n > sarama.NewConfig().ChannelBufferSize {
		t.Errorf("the new member has waited for %d records", n)
	}
}
