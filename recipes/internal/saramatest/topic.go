// Package saramatest gives the recipes that run on Kafka a topic of their own.
package saramatest

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

// Topic has two partitions. Its consumer group has the same name.
type Topic struct {
	Name    string
	Brokers []string

	producer  sarama.SyncProducer
	admin     sarama.ClusterAdmin
	published int
}

// Config returns a client's settings, with short intervals.
func Config() *sarama.Config {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Metadata.Full = false
	config.Consumer.MaxWaitTime = 100 * time.Millisecond
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Interval = 200 * time.Millisecond
	config.Consumer.Group.Heartbeat.Interval = 300 * time.Millisecond
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	return config
}

// ConfigWith is Config for a client that connects with dial.
func ConfigWith(dial sourcetest.Dialer) *sarama.Config {
	config := Config()
	config.Net.Proxy.Enable = true
	config.Net.Proxy.Dialer = dial
	return config
}

// NewTopic creates a topic for the time of the test.
func NewTopic(t *testing.T) *Topic {
	topic := &Topic{Name: "recipes-" + rand.Text(), Brokers: strings.Split(testenv.Server(t, "ACKAFTER_TEST_KAFKA"), ",")}
	kafkatest.CreateTopic(t, topic.Brokers, topic.Name, 2, nil)
	var err error
	topic.producer, err = sarama.NewSyncProducer(topic.Brokers, Config())
	feedtest.Must(t, err)
	t.Cleanup(func() { feedtest.Must(t, topic.producer.Close()) })
	topic.admin, err = sarama.NewClusterAdmin(topic.Brokers, Config())
	feedtest.Must(t, err)
	t.Cleanup(func() { feedtest.Must(t, topic.admin.Close()) })
	return topic
}

// Broker describes the topic to the scenario.
func (t *Topic) Broker(receive func(context.Context, *broker.Feed) error) feedtest.Broker {
	return feedtest.Broker{Receive: receive, Publish: t.publish, Unacked: t.unacked, AckDeadline: Config().Consumer.Group.Session.Timeout}
}

// PublishEvents sends events with their order as the key.
func (t *Topic) PublishEvents(_ context.Context, events ...sourcetest.Event) error {
	records := make([]*sarama.ProducerMessage, len(events))
	for i, e := range events {
		records[i] = &sarama.ProducerMessage{Topic: t.Name, Key: sarama.StringEncoder(e.Order), Value: sarama.ByteEncoder(e.Body())}
	}
	return t.producer.SendMessages(records)
}

func (t *Topic) publish(_ context.Context, key string, body []byte) error {
	t.published++
	_, _, err := t.producer.SendMessage(&sarama.ProducerMessage{
		Topic: t.Name,
		Key:   sarama.StringEncoder(key),
		Value: sarama.ByteEncoder(body),
	})
	return err
}

func (t *Topic) unacked(context.Context) (int, error) {
	offsets, err := t.admin.ListConsumerGroupOffsets(t.Name, map[string][]int32{t.Name: {0, 1}})
	if err != nil {
		return 0, err
	}
	n := t.published
	for partition := range int32(2) {
		if block := offsets.GetBlock(t.Name, partition); block != nil {
			n -= int(max(block.Offset, 0))
		}
	}
	return n, nil
}
