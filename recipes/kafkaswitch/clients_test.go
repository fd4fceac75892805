package kafkaswitch

import (
	"context"
	"errors"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/kafka/kafkafranz"
	"github.com/ackafter/ackafter/recipes/internal/saramatest"
)

const heartbeat = 200 * time.Millisecond

// client is a member of the group until ctx ends. It passes each record's value to handle.
type client func(ctx context.Context, g *group, handle handler) error

type handler func(value []byte)

func kafkaSource(ctx context.Context, g *group, handle handler) error {
	cfg := &kafka.Config{HeartbeatInterval: heartbeat, Logger: testenv.Logger(g.t), Hooks: []kafka.Hook{g}}
	source, err := kafka.Open(ctx, g.brokers, g.name, []string{g.name}, cfg)
	if err != nil {
		return err
	}
	return receive(ctx, source, handle)
}

func franzSource(opts ...kgo.Opt) client {
	opts = append(opts, kgo.HeartbeatInterval(heartbeat))
	return func(ctx context.Context, g *group, handle handler) error {
		cfg := &kafkafranz.Config{Logger: testenv.Logger(g.t), Hooks: []kafka.Hook{g}}
		source, err := kafkafranz.Open(ctx, g.brokers, g.name, []string{g.name}, cfg, opts...)
		if err != nil {
			return err
		}
		return receive(ctx, source, handle)
	}
}

func receive(ctx context.Context, source broker.Source, handle handler) error {
	for {
		deliveries, err := source.Receive(ctx, 10)
		if err != nil {
			if ctx.Err() != nil {
				err = nil
			}
			return errors.Join(err, source.Close(context.WithoutCancel(ctx)))
		}
		for _, d := range deliveries {
			handle(d.Message.Body)
			_ = d.Ack(context.WithoutCancel(ctx)) // A lost one comes again.
		}
	}
}

func plainFranz(opts ...kgo.Opt) client {
	return func(ctx context.Context, g *group, handle handler) error {
		own := []kgo.Opt{kgo.SeedBrokers(g.brokers...), kgo.ConsumerGroup(g.name), kgo.ConsumeTopics(g.name), kgo.HeartbeatInterval(heartbeat)}
		cl, err := kgo.NewClient(append(own, opts...)...)
		if err != nil {
			return err
		}
		defer cl.Close()
		for ctx.Err() == nil {
			cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { handle(r.Value) })
		}
		return nil
	}
}

func plainSarama(ctx context.Context, g *group, handle handler) error {
	config := saramatest.Config()
	config.Version = sarama.V3_6_0_0
	config.RackID = "rack-a" // Its subscription then has the newest fields.
	member, err := sarama.NewConsumerGroup(g.brokers, g.name, config)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		err = member.Consume(ctx, []string{g.name}, handle)
	}
	if ctx.Err() != nil {
		err = nil
	}
	return errors.Join(err, member.Close())
}

func (handler) Setup(sarama.ConsumerGroupSession) error { return nil }

func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		h(record.Value)
		session.MarkMessage(record, "")
	}
	return nil
}
