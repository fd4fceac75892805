package kit

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// Supply produces the messages of a test on one broker, so that the same test can run on every broker. Each subscriber
// gets its own copy of every message.
type Supply interface {
	// At returns the topic or queue from which a subscriber receives. The subscriber gets the messages that are
	// produced after the first call with its name.
	At(subscriber string) Place
	// Produce adds a message with each of the bodies, and waits for the broker to
	// have them.
	Produce(bodies ...string)
	// Drained reports whether the subscriber has acked all its messages, as the broker knew it a moment ago.
	Drained(subscriber string) bool
}

// supplies has a constructor for each kind of broker or queue.
var supplies = map[string]func(*testing.T) Supply{
	"kafka":    func(t *testing.T) Supply { return NewKafkaSupply(t, 4) },
	"rabbitmq": func(t *testing.T) Supply { return newRabbitSupply(t, "quorum") },
	"sqs":      func(t *testing.T) Supply { return newSQSSupply(t, false) },
	"sqs-fifo": func(t *testing.T) Supply { return newSQSSupply(t, true) },
}

// OnEach runs test as a parallel subtest on each kind of Supply, except the kinds named in without. All but the first
// are marked as slow tests.
func OnEach(t *testing.T, test func(t *testing.T, s Supply), without ...string) {
	t.Helper()
	kinds := slices.DeleteFunc(slices.Sorted(maps.Keys(supplies)), func(kind string) bool { return slices.Contains(without, kind) })
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			if kind != kinds[0] {
				testenv.Slow(t)
			}
			test(t, supplies[kind](t))
		})
	}
}

// Place is the topic or queue from which a subscriber receives. It can be passed to a child process.
type Place struct {
	Broker    string
	Addresses []string
	Name      string // of the topic or the queue
	Group     string // the consumer group, on Kafka
	// Lease is the visibility timeout on SQS. Zero: 30 s. A positive value also shortens the session timeout on Kafka
	// to KilledSession, so that the messages of a killed process are redelivered soon.
	Lease time.Duration
}

const EnvPlace = "CHILD_PLACE"

// Environment returns the "NAME=value" setting that passes p to a child process.
func (p Place) Environment() string {
	text, err := json.Marshal(p)
	if err != nil {
		panic(err) // impossible: a Place has only strings and a number
	}
	return EnvPlace + "=" + string(text)
}

// ParsePlace decodes the value of the environment variable EnvPlace.
func ParsePlace(text string) (p Place, err error) {
	if err := json.Unmarshal([]byte(text), &p); err != nil {
		return Place{}, fmt.Errorf("%s: %w", EnvPlace, err)
	}
	return p, nil
}

// Open opens a source that receives from p. log may be nil.
func (p Place) Open(ctx context.Context, log *slog.Logger) (broker.Source, error) {
	switch p.Broker {
	case "kafka":
		session := 6 * time.Second
		if p.Lease > 0 {
			session = KilledSession
		}
		return kafka.Open(ctx, p.Addresses, p.Group, []string{p.Name}, &kafka.Config{SessionTimeout: session, Logger: log})
	case "rabbitmq":
		return rabbitmq.Open(ctx, p.Addresses, p.Name, &rabbitmq.Config{Logger: log})
	case "sqs":
		return sqs.Open(ctx, p.Name, &sqs.Config{WaitTime: time.Second, Endpoint: p.Addresses[0], VisibilityTimeout: p.Lease, Logger: log})
	}
	return nil, fmt.Errorf("there is no broker %q", p.Broker)
}

// kafkaSupply is a topic; each subscriber is a group.
type kafkaSupply struct{ *Topic }

func NewKafkaSupply(t *testing.T, partitions int) Supply {
	t.Helper()
	return kafkaSupply{NewTopic(t, servers.Kafka(t), partitions)}
}

func (s kafkaSupply) At(subscriber string) Place {
	return Place{Broker: "kafka", Addresses: s.Brokers, Name: s.Name, Group: s.group(subscriber)}
}

func (s kafkaSupply) group(subscriber string) string { return s.Name + "-" + subscriber }

func (s kafkaSupply) Produce(bodies ...string) {
	s.T.Helper()
	w := &kafkago.Writer{
		Addr: kafkago.TCP(s.Brokers...), Topic: s.Name, RequiredAcks: kafkago.RequireAll, BatchTimeout: 5 * time.Millisecond,
	}
	defer w.Close()
	ms := make([]kafkago.Message, len(bodies))
	for i, body := range bodies {
		// Each message of a call has its own record key, so a duplicate is not ordered behind its original.
		ms[i] = kafkago.Message{Key: fmt.Appendf(nil, "k%d", i), Value: []byte(body)}
	}
	if err := w.WriteMessages(s.T.Context(), ms...); err != nil {
		s.T.Fatal(err)
	}
}

func (s kafkaSupply) Drained(subscriber string) bool { return s.Lag(s.group(subscriber)) == 0 }

// rabbitSupply is an exchange; each subscriber has a queue of its own.
type rabbitSupply struct {
	t        *testing.T
	server   *servers.RabbitMQServer
	kind     string
	exchange string
	ch       *amqp.Channel
	queues   map[string]*RabbitLine
}

func newRabbitSupply(t *testing.T, kind string) Supply {
	t.Helper()
	s := &rabbitSupply{t: t, server: servers.RabbitMQ(t), kind: kind, exchange: servers.Name(t), queues: make(map[string]*RabbitLine)}
	s.ch = (&RabbitLine{T: t, Server: s.server}).Channel()
	if err := s.ch.ExchangeDeclare(s.exchange, "fanout", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.ch.ExchangeDelete(s.exchange, false, false) })
	return s
}

func (s *rabbitSupply) At(subscriber string) Place {
	s.t.Helper()
	r := s.queues[subscriber]
	if r == nil {
		r = NewRabbitQueue(s.t, s.server, s.kind, nil, nil)
		if err := r.Ch.QueueBind(r.Queue, "", s.exchange, false, nil); err != nil {
			s.t.Fatal(err)
		}
		s.queues[subscriber] = r
	}
	return Place{Broker: "rabbitmq", Addresses: []string{s.server.URL}, Name: r.Queue}
}

func (s *rabbitSupply) Produce(bodies ...string) {
	s.t.Helper()
	publishTo(s.t, s.ch, s.exchange, "", bodies...)
}

// Drained waits for the queue's first statistics, so that false means that the broker has counted a message. Those
// statistics can be from before Produce.
func (s *rabbitSupply) Drained(subscriber string) bool {
	s.t.Helper()
	var messages, unacked int
	Eventually(s.t, time.Minute, "the broker reports the queue", func() bool {
		messages, unacked = s.queues[subscriber].Depth()
		return messages >= 0
	})
	return messages == 0 && unacked == 0
}

// sqsSupply has one queue for each subscriber, and sends every message to all of them, as an SNS topic would.
type sqsSupply struct {
	t      *testing.T
	fifo   bool
	queues map[string]*SQSQueue
}

func newSQSSupply(t *testing.T, fifo bool) Supply {
	t.Helper()
	return &sqsSupply{t: t, fifo: fifo, queues: make(map[string]*SQSQueue)}
}

func (s *sqsSupply) At(subscriber string) Place {
	s.t.Helper()
	q := s.queues[subscriber]
	if q == nil {
		q = NewSQSQueue(s.t, s.fifo, nil)
		s.queues[subscriber] = q
	}
	return Place{Broker: "sqs", Addresses: []string{q.Address}, Name: q.Name}
}

func (s *sqsSupply) Produce(bodies ...string) {
	s.t.Helper()
	for _, q := range s.queues {
		q.Send(InGroups(bodies...)...) // The position, not the body, chooses the group, so duplicates are spread too.
	}
}

func (s *sqsSupply) Drained(subscriber string) bool { return s.queues[subscriber].Drained() }
