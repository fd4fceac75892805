// Package sarama is a recipe to copy: it feeds a consumer from a sarama consumer group.
package sarama

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/IBM/sarama"

	"github.com/ackafter/ackafter/broker"
)

// Receive is a member of the group until ctx ends.
func Receive(ctx context.Context, feed *broker.Feed, brokers []string, groupID string, topics []string, config *sarama.Config) error {
	own := *cmp.Or(config, sarama.NewConfig())
	own.ChannelBufferSize = 1                             // A cooperative rebalance waits until the buffered records are handled.
	own.Consumer.MaxProcessingTime = 5 * time.Millisecond // After this time, sarama fetches the other partitions without a busy one.
	group, err := sarama.NewConsumerGroup(brokers, groupID, &own)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		err = group.Consume(ctx, topics, feeder{feed}) // It returns at a rebalance.
	}
	return errors.Join(err, group.Close())
}

type feeder struct{ feed *broker.Feed }

func (f feeder) Setup(sarama.ConsumerGroupSession) error {
	f.feed.SetHealth(nil)
	return nil
}

func (feeder) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (f feeder) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		session.MarkOffset(record.Topic, record.Partition, record.Offset, "") // A new group has no offset to come back to.
		if f.feed.Deliver(session.Context(), Message(record), Lane(record)) != nil {
			break // Marking a later record would skip this one.
		}
		session.MarkMessage(record, "")
	}
	return nil //nolint:nilerr // A returned record is no failure.
}
