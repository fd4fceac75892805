package integration_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

func TestSourceScenario(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	for name, newQueue := range map[string]func(*testing.T) sourcetest.Queue{
		string(kafkasource.KafkaGo): kafkaScenario, string(kafkasource.Franz): kafkaScenario, "RabbitMQ": rabbitScenario, "SQS": sqsScenario,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sourcetest.Run(t, newQueue)
		})
	}
}

func kafkaScenario(t *testing.T) sourcetest.Queue {
	topic := newTopic(t, servers.Kafka(t), 2)
	client := orFatal(kgo.NewClient(kgo.SeedBrokers(topic.brokers...)))(t)
	t.Cleanup(client.Close)
	return sourcetest.Queue{
		Backlog: 60_000,
		Publish: func(ctx context.Context, events ...sourcetest.Event) error {
			records := make([]*kgo.Record, len(events))
			for i, e := range events {
				records[i] = &kgo.Record{Topic: topic.name, Key: []byte(e.Order), Value: e.Body()}
			}
			return client.ProduceSync(ctx, records...).FirstErr()
		},
		Open: func(ctx context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			cfg := &kafka.Config{Dial: dial, SessionTimeout: 10 * time.Second, Logger: testenv.Logger(t)}
			return kafkasource.Of(t).Open(ctx, topic.brokers, topic.name, []string{topic.name}, cfg)
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			client.AddConsumeTopics(topic.name)
			for ctx.Err() == nil {
				for _, record := range client.PollFetches(ctx).Records() {
					for handle(record.Value) != nil {
						retry.Sleep(ctx, time.Millisecond)
					}
				}
			}
			return nil
		},
	}
}

func rabbitScenario(t *testing.T) sourcetest.Queue {
	r := newRabbitQueue(t, servers.RabbitMQ(t), "classic", amqp.Table{"x-single-active-consumer": true}, nil)
	return sourcetest.Queue{
		Publish: func(ctx context.Context, events ...sourcetest.Event) error {
			for _, e := range events {
				if err := r.ch.PublishWithContext(ctx, "", r.queue, false, false, amqp.Publishing{Headers: amqp.Table{"order": e.Order}, Body: e.Body()}); err != nil {
					return err
				}
			}
			return nil
		},
		Open: func(ctx context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			return rabbitmq.Open(ctx, []string{r.server.URL}, r.queue, &rabbitmq.Config{Dial: dial, Lanes: rabbitmq.LaneByHeader("order"), Logger: testenv.Logger(t)})
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			if err := r.ch.Qos(1, 0, false); err != nil {
				return err
			}
			deliveries, err := r.ch.ConsumeWithContext(ctx, r.queue, "", false, false, false, false, nil)
			if err != nil {
				return err
			}
			for d := range deliveries {
				if handle(d.Body) != nil {
					err = d.Reject(true)
				} else {
					err = d.Ack(false)
				}
			}
			return err
		},
	}
}

func sqsScenario(t *testing.T) sourcetest.Queue {
	q := newSQSQueue(t, true, map[string]string{"ContentBasedDeduplication": "true", "VisibilityTimeout": "10"})
	return sourcetest.Queue{
		Backlog: 700,
		Publish: func(ctx context.Context, events ...sourcetest.Event) error {
			for _, e := range events {
				if _, err := q.client.SendMessage(ctx, &awssqs.SendMessageInput{QueueUrl: &q.url, MessageGroupId: &e.Order, MessageBody: new(string(e.Body()))}); err != nil {
					return err
				}
			}
			return nil
		},
		Open: func(ctx context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			options := q.client.Options()
			options.HTTPClient = &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
			return sqs.Open(ctx, q.url, &sqs.Config{Client: awssqs.New(options), Logger: testenv.Logger(t)})
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			for {
				received, err := q.client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{QueueUrl: &q.url, WaitTimeSeconds: 1, VisibilityTimeout: 2})
				if err != nil {
					return err
				}
				for _, m := range received.Messages {
					if handle([]byte(*m.Body)) == nil {
						_, _ = q.client.DeleteMessage(ctx, &awssqs.DeleteMessageInput{QueueUrl: &q.url, ReceiptHandle: m.ReceiptHandle}) // Otherwise it comes again.
					}
				}
			}
		},
	}
}
