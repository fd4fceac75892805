package sources_test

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
	"github.com/ackafter/ackafter/integration_test/kit"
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
	topic := kit.NewTopic(t, servers.Kafka(t), 2)
	client := kit.OrFatal(kgo.NewClient(kgo.SeedBrokers(topic.Brokers...)))(t)
	t.Cleanup(client.Close)
	return sourcetest.Queue{
		Backlog: 60_000,
		Publish: func(ctx context.Context, events ...sourcetest.Event) error {
			records := make([]*kgo.Record, len(events))
			for i, e := range events {
				records[i] = &kgo.Record{Topic: topic.Name, Key: []byte(e.Order), Value: e.Body()}
			}
			return client.ProduceSync(ctx, records...).FirstErr()
		},
		Open: func(ctx context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			cfg := &kafka.Config{Dial: dial, SessionTimeout: 10 * time.Second, Logger: testenv.Logger(t)}
			return kafkasource.Of(t).Open(ctx, topic.Brokers, topic.Name, []string{topic.Name}, cfg)
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			client.AddConsumeTopics(topic.Name)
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
	r := kit.NewRabbitQueue(t, servers.RabbitMQ(t), "classic", amqp.Table{"x-single-active-consumer": true}, nil)
	return sourcetest.Queue{
		Publish: func(ctx context.Context, events ...sourcetest.Event) error {
			for _, e := range events {
				if err := r.Ch.PublishWithContext(ctx, "", r.Queue, false, false, amqp.Publishing{Headers: amqp.Table{"order": e.Order}, Body: e.Body()}); err != nil {
					return err
				}
			}
			return nil
		},
		Open: func(ctx context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			return rabbitmq.Open(ctx, []string{r.Server.URL}, r.Queue, &rabbitmq.Config{Dial: dial, Lanes: rabbitmq.LaneByHeader("order"), Logger: testenv.Logger(t)})
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			if err := r.Ch.Qos(1, 0, false); err != nil {
				return err
			}
			deliveries, err := r.Ch.ConsumeWithContext(ctx, r.Queue, "", false, false, false, false, nil)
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
	q := kit.NewSQSQueue(t, true, map[string]string{"ContentBasedDeduplication": "true", "VisibilityTimeout": "10"})
	return sourcetest.Queue{
		Backlog: 700,
		Publish: func(ctx context.Context, events ...sourcetest.Event) error {
			for _, e := range events {
				if _, err := q.Client.SendMessage(ctx, &awssqs.SendMessageInput{QueueUrl: &q.URL, MessageGroupId: &e.Order, MessageBody: new(string(e.Body()))}); err != nil {
					return err
				}
			}
			return nil
		},
		Open: func(ctx context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			options := q.Client.Options()
			options.HTTPClient = &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
			return sqs.Open(ctx, q.URL, &sqs.Config{Client: awssqs.New(options), Logger: testenv.Logger(t)})
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			for {
				received, err := q.Client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{QueueUrl: &q.URL, WaitTimeSeconds: 1, VisibilityTimeout: 2})
				if err != nil {
					return err
				}
				for _, m := range received.Messages {
					if handle([]byte(*m.Body)) == nil {
						_, _ = q.Client.DeleteMessage(ctx, &awssqs.DeleteMessageInput{QueueUrl: &q.URL, ReceiptHandle: m.ReceiptHandle}) // Otherwise it comes again.
					}
				}
			}
		},
	}
}
