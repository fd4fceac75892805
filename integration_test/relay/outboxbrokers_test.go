package relay_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

func TestOutboxKafkaMessageTooLarge(t *testing.T) {
	t.Parallel()
	// With one partition, the broker refuses the small messages together with the large one.
	tp := kit.NewTopicOf(t, servers.Kafka(t), kafkago.TopicConfig{
		NumPartitions: 1, ReplicationFactor: 1,
		ConfigEntries: []kafkago.ConfigEntry{{ConfigName: "max.message.bytes", ConfigValue: "2000"}},
	})
	r := newOutboxRig(t)
	r.add("a", "a1")
	r.add("b", "b1")
	r.add("a", strings.Repeat("x", 5000))
	r.add("a", "a3")
	r.add("b", "b2")
	before := r.list()
	r.run(r.openKafka(tp))
	r.awaitRefusal(kafka.ErrTooLarge, before[2], before[3])

	r.add("c", "c1")
	r.awaitRefusal(kafka.ErrTooLarge, before[2], before[3])
	if _, err := r.store.DiscardOutbox(t.Context(), driver.OutboxFilter{IDs: []int64{before[2].ID}}, 1); err != nil {
		t.Fatal(err)
	}
	r.awaitEmpty()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	end, err := tp.End(ctx, tp.Name, 0)
	if err != nil {
		t.Fatal(err)
	}
	log := kafkago.NewReader(kafkago.ReaderConfig{Brokers: tp.Brokers, Topic: tp.Name, MaxWait: 100 * time.Millisecond})
	defer log.Close()
	got := map[string]string{}
	for range end {
		m, err := log.ReadMessage(ctx)
		if err != nil {
			t.Fatal(err)
		}
		got[string(m.Key)] += string(m.Value)
	}
	if got["a"] != "a1a3" || got["b"] != "b1b2" || got["c"] != "c1" {
		t.Errorf("the topic has %v", got)
	}
}

func TestOutboxKafkaTopicDeleted(t *testing.T) {
	t.Parallel()
	tp, other := kit.NewTopic(t, servers.Kafka(t), 1), kit.NewTopic(t, servers.Kafka(t), 1)
	r := newOutboxRig(t)
	r.others["other"] = r.openKafka(other)
	r.run(r.openKafka(tp))
	r.add("a", "a1")
	r.awaitEmpty()

	deleted, err := tp.Client.DeleteTopics(t.Context(), &kafkago.DeleteTopicsRequest{Topics: []string{tp.Name}})
	if err != nil || deleted.Errors[tp.Name] != nil {
		t.Fatalf("delete the topic: %v, %+v", err, deleted)
	}
	kit.Eventually(t, time.Minute, "the broker forgets the topic", func() bool {
		m, err := tp.Metadata(tp.Name)
		return err == nil && errors.Is(m.Topics[0].Error, kafkago.UnknownTopicOrPartition)
	})
	r.addTo("other", "a", "elsewhere")
	r.outlastsMissingDestination(kafka.ErrNoTopic, func() {
		config := kafkago.TopicConfig{Topic: tp.Name, NumPartitions: 1, ReplicationFactor: 1}
		created, err := tp.Client.CreateTopics(t.Context(), &kafkago.CreateTopicsRequest{Topics: []kafkago.TopicConfig{config}})
		if err != nil || created.Errors[tp.Name] != nil {
			t.Fatalf("create the topic: %v, %+v", err, created)
		}
	})
}

// outlastsMissingDestination adds messages in many lanes. No message may use an attempt, or get a backoff of its own.
func (r *outboxRig) outlastsMissingDestination(reason error, restore func()) {
	r.Helper()
	const lanes, probes = 50, 6
	var messages []outbox.Message
	for i := range lanes {
		messages = append(messages, outbox.Message{Destination: rigDestination, Key: []byte("ok"), Lane: strconv.Itoa(i), Body: []byte("{}")})
	}
	r.commit(messages...)
	kit.Eventually(r.T, time.Minute, "the relay probes", func() bool { return r.failedCalls() >= probes && len(r.list()) == lanes })
	if slices.ContainsFunc(r.list(), func(row driver.OutboxRecord) bool { return row.Attempts > 0 }) || r.failedCalls() >= lanes {
		r.Errorf("%d calls have failed, or a message has used an attempt", r.failedCalls())
	}
	r.requireRejection(reason)
	restore()
	r.awaitEmpty()
}

func (r *outboxRig) failedCalls() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.failures)
}

func TestOutboxRabbitMQDestinationDeleted(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	t.Run("exchange", func(t *testing.T) {
		t.Parallel()
		r := newRabbitOutbox(t, servers.RabbitMQ(t))
		r.start()
		if err := r.q.Ch.ExchangeDelete(r.q.Queue, false, false); err != nil {
			t.Fatal(err)
		}
		r.outlastsMissingDestination(rabbitmq.ErrNoExchange, func() {
			if err := r.q.Ch.ExchangeDeclare(r.q.Queue, "topic", true, true, false, false, nil); err != nil {
				t.Fatal(err)
			}
			r.bind(r.q, "ok.#")
		})
	})
	t.Run("queue", func(t *testing.T) {
		t.Parallel()
		q := kit.NewRabbitQueue(t, servers.RabbitMQ(t), "classic", nil, nil)
		r := newOutboxRig(t)
		r.run(kit.Closing(rabbitmq.OpenPublisher(t.Context(), []string{q.Server.URL}, "", &rabbitmq.PublisherConfig{RoutingKey: q.Queue, Logger: testenv.Logger(t)}))(t))
		if _, err := q.Ch.QueueDelete(q.Queue, false, false, false); err != nil {
			t.Fatal(err)
		}
		r.outlastsMissingDestination(rabbitmq.ErrUnroutable, func() { q.Declare("classic", nil) })
	})
}

func TestOutboxSQSQueueDeleted(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	q := kit.NewSQSQueue(t, false, nil)
	r := newOutboxRig(t)
	r.run(kit.Closing(sqs.OpenPublisher(t.Context(), q.URL, &sqs.PublisherConfig{Client: q.Client, Logger: testenv.Logger(t)}))(t))
	if _, err := q.Client.DeleteQueue(t.Context(), &awssqs.DeleteQueueInput{QueueUrl: &q.URL}); err != nil {
		t.Fatal(err)
	}
	r.outlastsMissingDestination(sqs.ErrNoQueue, func() {
		if _, err := q.Client.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: &q.Name}); err != nil {
			t.Fatal(err)
		}
	})
}

func TestOutboxRabbitMQUnroutable(t *testing.T) {
	t.Parallel()
	q := kit.NewRabbitQueue(t, servers.RabbitMQ(t), "classic", nil, nil)
	p, err := rabbitmq.OpenPublisher(t.Context(), []string{q.Server.URL}, "", &rabbitmq.PublisherConfig{Logger: testenv.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	r := newOutboxRig(t)
	r.closeAtEnd(p)
	nowhere := servers.Name(t)
	// The lanes put the routable messages into the same call of Publish as the unroutable one.
	r.commit(
		outbox.Message{Destination: rigDestination, Key: []byte(q.Queue), Lane: "1"},
		outbox.Message{Destination: rigDestination, Key: []byte(nowhere)},
		outbox.Message{Destination: rigDestination, Key: []byte(q.Queue), Lane: "2"},
		outbox.Message{Destination: rigDestination, Key: []byte(nowhere)},
		outbox.Message{Destination: rigDestination, Key: []byte(q.Queue), Lane: "2"},
	)
	before := r.list()
	r.run(p)
	r.awaitRefusal(rabbitmq.ErrUnroutable, before[1], before[3])

	var got []string
	for {
		d, ok, err := q.Ch.Get(q.Queue, true)
		if err != nil {
			t.Fatal(err)
		} else if !ok {
			break
		}
		if got = append(got, d.MessageId); d.Headers[outbox.HeaderID] != d.MessageId {
			t.Errorf("message-id %q, headers %v", d.MessageId, d.Headers)
		}
	}
	want := []string{before[0].Message.ID, before[2].Message.ID, before[4].Message.ID}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("the queue has the message-ids %q, want %q", got, want)
	}
}

func TestOutboxSQSFIFODropsAResend(t *testing.T) {
	t.Parallel()
	q := kit.NewSQSQueue(t, true, nil)
	p, err := sqs.OpenPublisher(t.Context(), q.URL, &sqs.PublisherConfig{Client: q.Client, Logger: testenv.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	r := newOutboxRig(t)
	r.closeAtEnd(p)
	r.add("a", "same", "same")
	before := r.list()
	lossy := &losesFirstConfirm{Publisher: p}
	r.run(lossy)
	r.awaitEmpty()
	if r.stop(); lossy.sent < 3 {
		t.Fatalf("%d messages were sent, so none was resent", lossy.sent)
	}

	answer, err := q.Client.ReceiveMessage(t.Context(), &awssqs.ReceiveMessageInput{
		QueueUrl: &q.URL, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
	})
	if err != nil {
		t.Fatal(err)
	}
	if visible, inFlight := q.Depth(); visible+inFlight != 2 || len(answer.Messages) != 2 {
		t.Fatalf("the queue has %d messages and delivered %d, want 2", visible+inFlight, len(answer.Messages))
	}
	for i, m := range answer.Messages {
		id, header := m.Attributes["MessageDeduplicationId"], aws.ToString(m.MessageAttributes[outbox.HeaderID].StringValue)
		if want := before[i].Message.ID; id != want || header != want || m.Attributes["MessageGroupId"] != "a" {
			t.Errorf("message %d has the header %q and the attributes %v, want the id %q", i, header, m.Attributes, want)
		}
	}
}

// losesFirstConfirm reports an error for the first call that succeeds.
type losesFirstConfirm struct {
	broker.Publisher
	sent int
}

func (p *losesFirstConfirm) Publish(ctx context.Context, messages ...*broker.Message) error {
	if err := p.Publisher.Publish(ctx, messages...); err != nil {
		return err
	}
	if p.sent += len(messages); p.sent == len(messages) {
		return errors.New("the confirm was lost")
	}
	return nil
}

const rigDestination = "events"

// outboxRig is an outbox on its own database. It keeps the errors of rigDestination's publisher.
type outboxRig struct {
	*testing.T
	pool   *pgxpool.Pool
	store  *inboxpgx.Store
	box    *outbox.Outbox[pgx.Tx]
	others map[string]broker.Publisher // further destinations
	stop   func()                      // ends the relay and waits for it

	publisher broker.Publisher
	mu        sync.Mutex
	failures  []error
}

func newOutboxRig(t *testing.T) *outboxRig {
	t.Helper()
	r := &outboxRig{T: t, pool: kit.OpenPool(t, servers.Postgres(t)), others: map[string]broker.Publisher{}}
	var err error
	if r.store, err = inboxpgx.New(r.pool); err == nil {
		r.box, err = outbox.New(r.store, &outbox.Config{Logger: testenv.Logger(t)})
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *outboxRig) openKafka(tp *kit.Topic) *kafka.Publisher {
	r.Helper()
	p, err := kafka.OpenPublisher(r.Context(), tp.Brokers, tp.Name, &kafka.PublisherConfig{Logger: testenv.Logger(r.T)})
	if err != nil {
		r.Fatal(err)
	}
	r.closeAtEnd(p)
	return p
}

func (r *outboxRig) closeAtEnd(p interface{ Close(context.Context) error }) {
	r.Cleanup(func() { _ = p.Close(context.WithoutCancel(r.Context())) })
}

// run starts the relay with p as the publisher of rigDestination.
func (r *outboxRig) run(p broker.Publisher) {
	r.publisher, r.others[rigDestination] = p, r
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := r.box.Run(ctx, r.others); err != nil {
			r.Error(err)
		}
	})
	r.stop = func() { cancel(); running.Wait() }
	r.Cleanup(r.stop)
}

func (r *outboxRig) Publish(ctx context.Context, messages ...*broker.Message) error {
	err := r.publisher.Publish(ctx, messages...)
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.failures = append(r.failures, err)
	}
	return err
}

func (r *outboxRig) add(key string, bodies ...string) {
	r.Helper()
	r.addTo(rigDestination, key, bodies...)
}

func (r *outboxRig) addTo(destination, key string, bodies ...string) {
	r.Helper()
	var messages []outbox.Message
	for _, body := range bodies {
		messages = append(messages, outbox.Message{Destination: destination, Key: []byte(key), Body: []byte(body)})
	}
	r.commit(messages...)
}

func (r *outboxRig) commit(messages ...outbox.Message) {
	r.Helper()
	if err := pgx.BeginFunc(r.Context(), r.pool, func(tx pgx.Tx) error { return r.box.Add(r.Context(), tx, messages...) }); err != nil {
		r.Fatal(err)
	}
}

func (r *outboxRig) list() []driver.OutboxRecord {
	r.Helper()
	rows, err := r.store.ListOutbox(r.Context(), driver.OutboxFilter{}, 100)
	if err != nil {
		r.Fatal(err)
	}
	return rows
}

func (r *outboxRig) awaitEmpty() {
	r.Helper()
	kit.Eventually(r.T, time.Minute, "the outbox is empty", func() bool { return len(r.list()) == 0 })
}

// awaitRefusal waits until only two rows are left: one that was refused for reason, and one that it holds.
func (r *outboxRig) awaitRefusal(reason error, refused, held driver.OutboxRecord) {
	r.Helper()
	var rows []driver.OutboxRecord
	kit.Eventually(r.T, 2*time.Minute, "only a refused message and the one that it holds are left", func() bool {
		rows = r.list()
		return len(rows) == 2 && !rows[0].RetryAt.IsZero()
	})
	if got := rows[0]; got.ID != refused.ID || got.Attempts == 0 || !strings.Contains(got.Error, reason.Error()) {
		r.Errorf("the first row is %+v, want row %d refused with %q", got, refused.ID, reason)
	}
	if got := rows[1]; got.ID != held.ID || got.Attempts != 0 || !got.Held {
		r.Errorf("the second row is %+v, want row %d held without an attempt", got, held.ID)
	}
	r.requireRejection(reason)
}

// requireRejection checks that Publish has returned broker.ErrRejected together with reason.
func (r *outboxRig) requireRejection(reason error) {
	r.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.ContainsFunc(r.failures, func(err error) bool { return errors.Is(err, reason) && errors.Is(err, broker.ErrRejected) }) {
		r.Errorf("no error of Publish wraps both %q and broker.ErrRejected: %v", reason, r.failures)
	}
}
