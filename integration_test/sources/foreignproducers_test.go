package sources_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
)

func TestKafkaPartitionerMatchesLibrdkafka(t *testing.T) {
	t.Parallel()
	const n = 100
	tp := kit.NewTopic(t, servers.Kafka(t), 6)
	var lines strings.Builder
	var messages []*broker.Message
	for i := range n {
		fmt.Fprintf(&lines, "order-%d:x\n", i)
		messages = append(messages, &broker.Message{Key: fmt.Append(nil, "order-", i)})
	}
	kcat := tp.KcatCommand("-P", "-K", ":")
	kcat.Stdin = strings.NewReader(lines.String())
	if out, err := kcat.CombinedOutput(); err != nil {
		t.Fatalf("kcat: %v\n%s", err, out)
	}
	p := kit.Closing(kafka.OpenPublisher(t.Context(), tp.Brokers, tp.Name, &kafka.PublisherConfig{Partitioner: kafkago.CRC32Balancer{}}))(t)
	if err := p.Publish(t.Context(), messages...); err != nil {
		t.Fatal(err)
	}
	source, places := tp.Source(), map[string]bool{}
	for range 2 * n {
		d := kit.Receive(t, source, 1)[0]
		places[string(d.Message.Key)+" "+d.Message.Source] = true
		if err := d.Ack(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if len(places) != n {
		t.Errorf("%d keys have changed their partition", len(places)-n)
	}
}

func TestRabbitMQPlaceholderIsNoTime(t *testing.T) {
	t.Parallel()
	q := kit.NewRabbitQueue(t, servers.RabbitMQ(t), "classic", nil, nil)
	var zero time.Time
	placeholders := []int64{0, -1, zero.UnixMilli(), zero.UnixNano(), 253402300799}
	for _, seconds := range placeholders {
		if err := q.Ch.PublishWithContext(t.Context(), "", q.Queue, true, false, amqp.Publishing{Timestamp: time.Unix(seconds, 0)}); err != nil {
			t.Fatal(err)
		}
	}
	for _, d := range kit.Receive(t, q.Open(&rabbitmq.Config{}), len(placeholders)) {
		if !d.Message.Time.IsZero() {
			t.Errorf("the time is %v", d.Message.Time)
		}
	}
}
