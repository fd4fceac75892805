package sources_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/jackc/pgx/v5"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/sqs"
)

func TestDeadLetterCopyIsMovedBack(t *testing.T) {
	t.Parallel()
	p := &pipeline{t: t, pool: kit.OpenPool(t, servers.Postgres(t))}
	if _, err := p.pool.Exec(t.Context(), "create table effects (key text not null)"); err != nil {
		t.Fatal(err)
	}
	q, dead := kit.NewSQSQueue(t, false, nil), kit.NewSQSQueue(t, false, nil)
	copies, err := sqs.OpenPublisher(t.Context(), dead.Name, &sqs.PublisherConfig{Endpoint: dead.Address})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = copies.Close(t.Context()) }()
	var fixed atomic.Bool
	c := startOnSQS(q, p.pool, func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if !fixed.Load() {
			return inbox.Permanent(errors.New("a bug"))
		}
		return kit.Effect(ctx, tx, m)
	}, &inbox.Config{Parking: inbox.Parking{CopyDead: copies}}, nil)
	q.Send(kit.InGroups(ids(0, 1)...)...)
	got, err := dead.Client.ReceiveMessage(t.Context(), &awssqs.ReceiveMessageInput{QueueUrl: &dead.URL, WaitTimeSeconds: 20, MessageAttributeNames: []string{"All"}})
	if err != nil || len(got.Messages) != 1 {
		t.Fatalf("no copy: %v", err)
	}
	fixed.Store(true)
	for range 2 {
		moved := &awssqs.SendMessageInput{QueueUrl: &q.URL, MessageBody: got.Messages[0].Body, MessageAttributes: got.Messages[0].MessageAttributes}
		if _, err := q.Client.SendMessage(t.Context(), moved); err != nil {
			t.Fatal(err)
		}
	}
	kit.Eventually(t, time.Minute, "the dead letter has run", func() bool { return p.effects() > 0 && q.Drained() })
	c.Stop(t)
	p.once(1)
}

// By default Kafka 4 refuses records that are dated more than an hour ahead.
func TestDeadLetterDatedAheadIsCopiedToKafka(t *testing.T) {
	t.Parallel()
	brokers := servers.Kafka(t)
	p := &pipeline{t: t, pool: kit.OpenPool(t, servers.Postgres(t)), topic: kit.NewTopicOf(t, brokers, kafkago.TopicConfig{
		NumPartitions: 1, ReplicationFactor: 1,
		ConfigEntries: []kafkago.ConfigEntry{{ConfigName: "message.timestamp.after.max.ms", ConfigValue: fmt.Sprint(int64(1) << 60)}},
	})}
	copies, err := kafka.OpenPublisher(t.Context(), brokers, kit.NewTopic(t, brokers, 1).Name, &kafka.PublisherConfig{Logger: testenv.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = copies.Close(context.WithoutCancel(t.Context())) })
	p.write(0, kafkago.Message{Value: []byte("no key"), Time: time.Now().AddDate(30, 0, 0)})
	p.run(kit.Effect, &inbox.Config{Parking: inbox.Parking{CopyDead: copies}})
	kit.Eventually(t, time.Minute, "the broker has confirmed the copy", func() bool {
		return kit.Count(t, p.pool, "select count(*) from inbox_parked where copied_at is not null") == 1
	})
}
