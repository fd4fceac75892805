package sarama

import (
	"bytes"
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
	"github.com/ackafter/ackafter/recipes/internal/saramatest"
)

func onTopic(topic *saramatest.Topic) feedtest.Broker {
	return topic.Broker(func(ctx context.Context, feed *broker.Feed) error {
		return Receive(ctx, feed, topic.Brokers, topic.Name, []string{topic.Name}, saramatest.Config())
	})
}

func TestPause(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	feedtest.Pause(t, onTopic(saramatest.NewTopic(t)))
}

func TestFailuresAndShutdown(t *testing.T) {
	t.Parallel()
	feedtest.FailuresAndShutdown(t, onTopic(saramatest.NewTopic(t)))
}

func TestRebalanceReturnsAHeldRecord(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	b := onTopic(saramatest.NewTopic(t))
	feedtest.Must(t, b.Publish(ctx, "k", []byte("first")))
	feedtest.Must(t, b.Publish(ctx, "k", []byte("second")))
	deliveries := make(chan *broker.Delivery, 2)
	join := func(ctx context.Context) error {
		source := broker.NewFedSource(b.Receive, nil)
		for {
			got, err := source.Receive(ctx, 1)
			if err != nil {
				return source.Close(context.WithoutCancel(ctx))
			}
			deliveries <- got[0]
		}
	}
	next := func() *broker.Delivery {
		feedtest.Until(t, "a record comes", func() bool { return len(deliveries) > 0 })
		return <-deliveries
	}
	feedtest.Background(t, join)
	held := next()
	feedtest.Background(t, join)
	feedtest.Until(t, "the record is recalled", held.Recalled)
	feedtest.Must(t, held.Nack(ctx, 0))
	if id := next().Message.ID; id != held.Message.ID {
		t.Errorf("got %s after the rebalance, want %s again", id, held.Message.ID)
	}
}

// By sarama's default, a partition without a committed offset starts at its end at every join.
func TestFirstRecordOfANewGroupComesAgain(t *testing.T) {
	t.Parallel()
	topic := saramatest.NewTopic(t)
	config := saramatest.Config()
	config.Consumer.Offsets.Initial = sarama.OffsetNewest
	b := topic.Broker(func(ctx context.Context, feed *broker.Feed) error {
		return Receive(ctx, feed, topic.Brokers, topic.Name, []string{topic.Name}, config)
	})
	receiveAndReturn := func() string {
		source := broker.NewFedSource(b.Receive, nil)
		defer func() { feedtest.Must(t, source.Close(t.Context())) }()
		var got []*broker.Delivery
		feedtest.Until(t, "a record comes", func() bool {
			feedtest.Must(t, b.Publish(t.Context(), "k", nil))
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			got, _ = source.Receive(ctx, 1)
			return len(got) > 0
		})
		return got[0].Message.ID
	}
	first := receiveAndReturn()
	if again := receiveAndReturn(); again != first {
		t.Errorf("got %s after the restart, want %s again", again, first)
	}
}

func TestMessagesEqualThoseOfPackageKafka(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	topic := saramatest.NewTopic(t)
	messages := []*broker.Message{
		{Body: []byte("no key")},
		{Key: []byte{}, Body: []byte{}},
		{Key: []byte("auth0|17 100%\x00\x7f\xff"), Headers: broker.Headers{{Name: "a", Value: []byte("1")}, {Name: "a", Value: []byte("2")}}},
		{Key: bytes.Repeat([]byte("k"), 200)},
		{Key: bytes.Repeat([]byte("k"), 201)},
		{Key: []byte("old"), Time: time.Now().AddDate(-1, 0, 0), RetainFromNow: true},
	}
	publisher, err := kafka.OpenPublisher(ctx, topic.Brokers, topic.Name, nil)
	feedtest.Must(t, err)
	defer publisher.Close(ctx)
	feedtest.Must(t, publisher.Publish(ctx, messages...))

	byLane := func(source broker.Source) map[string]broker.Message {
		defer source.Close(ctx)
		all := map[string]broker.Message{}
		for range messages {
			got, err := source.Receive(ctx, 1)
			feedtest.Must(t, err)
			m := *got[0].Message
			m.Time = m.Time.UTC()
			m.Headers = append(broker.Headers{}, m.Headers...)
			all[got[0].Lane] = m
			feedtest.Must(t, got[0].Ack(ctx))
		}
		return all
	}
	native, err := kafka.Open(ctx, topic.Brokers, topic.Name+"-native", []string{topic.Name}, &kafka.Config{Logger: testenv.Logger(t)})
	feedtest.Must(t, err)
	want := byLane(native)
	if got := byLane(broker.NewFedSource(onTopic(topic).Receive, nil)); !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%+v, want\n%+v", got, want)
	}
}
