package pacing_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/farnet"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

type queueKind string

const (
	classic  queueKind = "RabbitMQ classic"
	quorum   queueKind = "RabbitMQ quorum"
	standard queueKind = "SQS standard"
	fifo     queueKind = "SQS FIFO"
)

func (k queueKind) isRabbitMQ() bool { return k == classic || k == quorum }

var silent = slog.New(slog.DiscardHandler)

// openRabbitMQ fills a new queue, and opens a source on it.
func (p *pass) openRabbitMQ(tb testing.TB, backlog []message, distance time.Duration) broker.Source {
	tb.Helper()
	address := servers.RabbitMQ(tb).URL
	queue := servers.Name(tb)
	conn := kit.OrFatal(amqp.Dial(address))(tb)
	tb.Cleanup(func() { _ = conn.Close() })
	ch := kit.OrFatal(conn.Channel())(tb)
	kind := strings.TrimPrefix(string(p.kind), "RabbitMQ ")
	kit.OrFatal(ch.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": kind}))(tb)
	tb.Cleanup(func() { _, _ = ch.QueueDelete(queue, false, false, false) })
	if err := ch.Confirm(false); err != nil {
		tb.Fatal(err)
	}
	var confirms []*amqp.DeferredConfirmation
	for _, m := range backlog {
		publishing := amqp.Publishing{Body: kit.OrFatal(json.Marshal(m))(tb), DeliveryMode: amqp.Persistent}
		confirms = append(confirms, kit.OrFatal(ch.PublishWithDeferredConfirmWithContext(tb.Context(), "", queue, false, false, publishing))(tb))
	}
	if slices.ContainsFunc(confirms, func(c *amqp.DeferredConfirmation) bool { return !c.Wait() }) {
		tb.Fatal("a message was not confirmed")
	}
	source := kit.OrFatal(rabbitmq.Open(tb.Context(), []string{address}, queue, &rabbitmq.Config{Dial: farnet.Dialer(distance), Logger: silent}))(tb)
	p.returned = func() int64 { return source.Stats().Returned }
	p.stats = func() string { return fmt.Sprintf("%+v", source.Stats()) }
	return source
}

// openSQS fills a new queue, and opens a source on it.
func (p *pass) openSQS(tb testing.TB, backlog []message, distance time.Duration) broker.Source {
	tb.Helper()
	near := sqsClient(tb, 0, func(*http.Request) {})
	create := &awssqs.CreateQueueInput{QueueName: new(servers.Name(tb))}
	if p.kind == fifo {
		*create.QueueName += ".fifo"
		create.Attributes = map[string]string{"FifoQueue": "true", "ContentBasedDeduplication": "true"}
	}
	url := kit.OrFatal(near.CreateQueue(tb.Context(), create))(tb).QueueUrl
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), time.Minute)
		defer cancel()
		_, _ = near.DeleteQueue(ctx, &awssqs.DeleteQueueInput{QueueUrl: url})
	})
	for some := range slices.Chunk(backlog, 10) {
		send := &awssqs.SendMessageBatchInput{QueueUrl: url}
		for _, m := range some {
			entry := types.SendMessageBatchRequestEntry{Id: new(strconv.Itoa(m.ID)), MessageBody: new(string(kit.OrFatal(json.Marshal(m))(tb)))}
			if p.kind == fifo {
				entry.MessageGroupId = &m.Group
			}
			send.Entries = append(send.Entries, entry)
		}
		if failed := kit.OrFatal(near.SendMessageBatch(tb.Context(), send))(tb).Failed; len(failed) > 0 {
			tb.Fatal(*failed[0].Message)
		}
	}
	far := sqsClient(tb, distance, func(*http.Request) { p.calls.Add(1) })
	source := kit.OrFatal(sqs.Open(tb.Context(), *url, &sqs.Config{Client: far, Logger: silent}))(tb)
	p.returned = func() int64 { return source.Stats().Returned }
	p.stats = func() string { return fmt.Sprintf("%+v", source.Stats()) }
	return source
}

func sqsClient(tb testing.TB, distance time.Duration, observe func(*http.Request)) *awssqs.Client {
	tb.Helper()
	transport := &http.Transport{DialContext: farnet.Dialer(distance), MaxIdleConnsPerHost: 64}
	tb.Cleanup(transport.CloseIdleConnections)
	return awssqs.New(awssqs.Options{
		Region: "us-east-1", BaseEndpoint: new(servers.SQS(tb)), Credentials: credentials.NewStaticCredentialsProvider("key", "secret", ""),
		HTTPClient: observedClient{&http.Client{Transport: transport}, observe},
	})
}

type observedClient struct {
	client  *http.Client
	observe func(*http.Request)
}

func (c observedClient) Do(r *http.Request) (*http.Response, error) {
	c.observe(r)
	return c.client.Do(r)
}
