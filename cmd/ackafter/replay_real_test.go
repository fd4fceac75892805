package main

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	amqp "github.com/rabbitmq/amqp091-go"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/rabbitmq"
)

// quiet is a logger for what the tests do on their own.
func quiet() *slog.Logger { return slog.New(slog.DiscardHandler) }

// realTopic makes a topic of its own on the cluster of ACKAFTER_TEST_KAFKA.
func realTopic(t *testing.T, partitions int32) (topic, flag string, addresses []string) {
	t.Helper()
	list := testenv.Server(t, "ACKAFTER_TEST_KAFKA")
	topic, addresses = fmt.Sprintf("ackafter-replay-%d", time.Now().UnixNano()), strings.Split(list, ",")
	kafkatest.CreateTopic(t, addresses, topic, partitions, nil)
	return topic, "--brokers=" + list, addresses
}

// orderBodies are what the real sources hold: one was handled, one has another body, one
// is new, and comes twice.
var orderBodies = []string{`{"id":"done"}`, `{"id":"other","n":2}`, `{"id":"new"}`, `{"id":"new"}`}

func (o output) foreseen(t *testing.T) {
	t.Helper()
	o.rows(t, "4 messages from", "new 1 the", "replay 1 already", "conflict 1 the", "repeated 1 a duplicate")
	o.lacks(t, "not read to its end")
}

// From the plan over the rewind to a consumer that handles what is new, on a real
// cluster.
func TestRealReplayOfKafka(t *testing.T) {
	t.Parallel()
	term := replayTerminal(t)
	topic, brokers, addresses := realTopic(t, 1)
	for _, body := range orderBodies {
		kafkatest.Produce(t, addresses, topic, kafkago.Message{Value: []byte(body)})
	}
	term.run("replay", "plan", "kafka:"+topic, "--consumer", "billing", brokers).foreseen(t)

	group := topic + "-group"
	source, err := kafka.Open(t.Context(), addresses, group, []string{topic}, &kafka.Config{Logger: quiet()})
	if err != nil {
		t.Fatal(err)
	}
	ackAll(t, source, 4)
	rewind := []string{"replay", "rewind", "kafka:" + topic, "--group", group, "--consumer", "billing", "--to-time", "1h", "--yes", brokers}
	term.run(rewind...).expect(t, exitFailure, "has active members: ackafter at")
	if err := source.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	term.run(rewind...).expect(t, exitOK, "moved back by 4 offsets")
	if source, err = kafka.Open(t.Context(), addresses, group, []string{topic}, &kafka.Config{Logger: quiet()}); err != nil {
		t.Fatal(err)
	}
	ackAll(t, source, 4)
	if err := source.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// ackAll receives n messages and acks them.
func ackAll(t *testing.T, source broker.Source, n int) (all []*broker.Message) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for len(all) < n {
		ds, err := source.Receive(ctx, n-len(all))
		if err != nil {
			t.Fatalf("after %d of %d messages: %v", len(all), n, err)
		}
		for _, d := range ds {
			if err := d.Ack(ctx); err != nil {
				t.Fatal(err)
			}
			all = append(all, d.Message)
		}
	}
	return all
}

// A stream is read twice and loses nothing; a queue is refused and loses nothing
// either. Copies go into the queue.
func TestRealReplayOfRabbitMQ(t *testing.T) {
	t.Parallel()
	address := testenv.Server(t, "ACKAFTER_TEST_RABBITMQ")
	term := replayTerminal(t)
	conn, err := amqp.Dial(address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	stream := fmt.Sprintf("ackafter-replay-%d", time.Now().UnixNano())
	queue := stream + "-queue"
	for name, arguments := range map[string]amqp.Table{stream: {"x-queue-type": "stream"}, queue: nil} {
		if _, err := ch.QueueDeclare(name, true, false, false, false, arguments); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = ch.QueueDelete(name, false, false, false) })
	}
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	for i, body := range orderBodies {
		confirmed, err := ch.PublishWithDeferredConfirmWithContext(t.Context(), "", stream, false, false,
			amqp.Publishing{Body: []byte(body), MessageId: fmt.Sprint("m", i), Timestamp: ago(time.Hour)})
		if err != nil {
			t.Fatal(err)
		}
		if ok, err := confirmed.WaitContext(t.Context()); !ok || err != nil {
			t.Fatal("not confirmed", err)
		}
	}
	flag := "--rabbitmq-url=" + address
	for range 2 {
		term.run("replay", "plan", "rabbitmq:"+stream, "--consumer", "billing", "--idle", "2s", flag).foreseen(t)
	}
	term.run("replay", "plan", "rabbitmq:"+stream, "--consumer", "billing", "--from-offset", "1", "--to-offset", "3", flag).rows(t, "2 messages from", "conflict 1 the", "new 1 the")

	term.run("replay", "run", "rabbitmq:"+stream, "--to", "rabbitmq:"+queue, "--limit", "3", "--idle", "2s", flag).
		expect(t, exitOK, "published 3 messages", "To continue, rerun with --from-offset 3")
	if err := ch.QueueBind(queue, stream, "amq.direct", false, nil); err != nil {
		t.Fatal(err)
	}
	// By the key of the messages, which is that of the stream.
	term.run("replay", "run", "rabbitmq:"+stream, "--to", "rabbitmq-exchange:amq.direct", "--from-offset", "3", "--idle", "2s", flag).expect(t, exitOK, "published 1 message")
	term.run("replay", "plan", "rabbitmq:"+queue, "--consumer", "billing", "--idle", "2s", flag).expect(t, exitFailure, "is no stream")
	source, err := rabbitmq.Open(t.Context(), []string{address}, queue, &rabbitmq.Config{Logger: quiet()})
	if err != nil {
		t.Fatal(err)
	}
	copies := ackAll(t, source, 4)
	if err := source.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i, m := range copies {
		at, err := inbox.OriginalTime(m)
		if m.ID != fmt.Sprint("m", i) || !inbox.IsReplay(m) || err != nil || !at.Equal(ago(time.Hour)) || !m.Time.Equal(at) {
			t.Errorf("copy %d: %+v, original time %v, %v", i, m, at, err)
		}
	}
}

// sqsServer is the test server of SQS. flags make a command use it.
type sqsServer struct {
	*awssqs.Client
	address string
	flags   []string
}

func newSQSServer(t *testing.T) sqsServer {
	t.Helper()
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "x")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "x")
	address := testenv.Server(t, "ACKAFTER_TEST_SQS")
	transport := http.DefaultTransport.(*http.Transport).Clone()
	t.Cleanup(transport.CloseIdleConnections)
	return sqsServer{address: address, flags: []string{"--sqs-endpoint", address, "--sqs-region", "elasticmq"}, Client: awssqs.New(awssqs.Options{
		HTTPClient: &http.Client{Transport: transport},
		Region:     "elasticmq", BaseEndpoint: &address, Credentials: credentials.NewStaticCredentialsProvider("x", "x", ""),
	})}
}

func (s sqsServer) newQueue(t *testing.T, attributes map[string]string) (name string, made *awssqs.CreateQueueOutput) {
	t.Helper()
	name = fmt.Sprintf("ackafter-replay-%d", time.Now().UnixNano())
	if attributes["FifoQueue"] == "true" {
		name += ".fifo"
	}
	made, err := s.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: &name, Attributes: attributes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := s.DeleteQueue(context.WithoutCancel(t.Context()), &awssqs.DeleteQueueInput{QueueUrl: made.QueueUrl}); err != nil {
			t.Error(err)
		}
	})
	return name, made
}

// The policy allows one receive, so the last plan finds the message only if nothing has received it before.
func TestRealPlanSparesAQueueWithARedrivePolicy(t *testing.T) { //nolint:paralleltest // newSQSServer sets the environment.
	client := newSQSServer(t)
	term := replayTerminal(t)
	dead, _ := client.newQueue(t, nil)
	policy := `{"deadLetterTargetArn":"arn:aws:sqs:elasticmq:000000000000:` + dead + `","maxReceiveCount":"1"}`
	name, made := client.newQueue(t, map[string]string{"RedrivePolicy": policy})
	if _, err := client.SendMessage(t.Context(), &awssqs.SendMessageInput{QueueUrl: made.QueueUrl, MessageBody: new(`{"id":"done"}`)}); err != nil {
		t.Fatal(err)
	}
	plan := append([]string{"replay", "plan", "sqs:" + name, "--consumer", "billing", "--limit", "1"}, client.flags...)
	term.run(plan...).expect(t, exitUsage, "maxReceiveCount of 1", "--allow-redrive")
	term.run(append([]string{"check", "sqs:" + name, "--consumer", "billing"}, client.flags...)...).expect(t, exitOK)
	term.run(append(plan, "--allow-redrive")...).rows(t, "replay 1 already")
}

// A dead-letter queue is looked at and has all of its messages afterwards. Copies of
// them reach a queue with their ids and times.
func TestRealReplayOfSQS(t *testing.T) { //nolint:paralleltest // newSQSServer sets the environment.
	client := newSQSServer(t)
	term := replayTerminal(t)
	name, made := client.newQueue(t, nil)
	for _, body := range orderBodies {
		if _, err := client.SendMessage(t.Context(), &awssqs.SendMessageInput{QueueUrl: made.QueueUrl, MessageBody: &body}); err != nil {
			t.Fatal(err)
		}
	}
	flags := client.flags
	for range 2 {
		o := term.run(append([]string{"replay", "plan", "sqs:" + name, "--consumer", "billing", "--idle", "3s"}, flags...)...)
		o.foreseen(t)
		o.expect(t, exitOK, "SQS counts as one more receive, or two")
	}
	path := ordersFile(t)
	term.run(append([]string{"replay", "run", "file:" + path, "--to", "sqs:" + name}, flags...)...).expect(t, exitOK, "published 6 messages")
	receives := map[string]string{} // by message id
	deadline := time.Now().Add(time.Minute)
	for len(receives) < len(orderBodies)+6 {
		got, err := client.ReceiveMessage(t.Context(), &awssqs.ReceiveMessageInput{
			QueueUrl: made.QueueUrl, MaxNumberOfMessages: 10, WaitTimeSeconds: 5, MessageAttributeNames: []string{"All"},
			MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
		})
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Messages) == 0 && time.Now().After(deadline) {
			t.Fatalf("of %d messages only %d are there: %v", len(orderBodies)+6, len(receives), receives)
		}
		for _, m := range got.Messages {
			id := aws.ToString(m.MessageAttributes[inbox.HeaderMessageID].StringValue)
			if id != "" && aws.ToString(m.MessageAttributes[inbox.HeaderTime].StringValue) == "" {
				t.Errorf("a copy without the time: %v", m.MessageAttributes)
			}
			receives[*m.MessageId] = m.Attributes[string(types.MessageSystemAttributeNameApproximateReceiveCount)]
			if want := map[bool]string{true: "3", false: "1"}[id == ""]; receives[*m.MessageId] < want {
				t.Errorf("message %q was received %s times, want %s at least: by the plans and now", *m.Body, receives[*m.MessageId], want)
			}
		}
	}
}

// outcomes is a hook that hands on what became of messages.
type outcomes chan inbox.Outcome

func (o outcomes) OnOutcome(_ context.Context, e inbox.OutcomeEvent) { o <- e.Outcome }

// handleAll runs billing on a source until n messages are done with, and returns what
// became of them.
func handleAll(t *testing.T, store *inboxsql.Store, source broker.Source, n int) map[inbox.Outcome]int {
	t.Helper()
	seen := make(outcomes, 100)
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		_, err := tx.ExecContext(ctx, "insert into charges (id) values (?)", m.MessageKey)
		return err
	}, &inbox.Config{
		EventTime: inbox.OriginalTime, Purge: inbox.Purge{Every: -1}, Logger: quiet(), Hooks: []inbox.Hook{seen},
		Changes: inbox.Changes{Adds: []string{"rabbitmq:*"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- consumer.Run(ctx, source) }()
	became := map[inbox.Outcome]int{}
	for range n {
		select {
		case o := <-seen:
			became[o]++
		case <-ctx.Done():
			t.Fatalf("not all %d messages are done: %v", n, became)
		}
	}
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	return became
}

// Copies of handled Kafka messages are replays on RabbitMQ. After their keys are purged they
// are outside the window. No message runs twice.
func TestRealReplayAcrossBrokers(t *testing.T) {
	t.Parallel()
	address := testenv.Server(t, "ACKAFTER_TEST_RABBITMQ")
	topic, brokers, addresses := realTopic(t, 2)
	term := onSQLite(t)
	term.must("migrate", "up")
	db := term.open()
	t.Cleanup(func() { _ = db.Close() })
	if _, err := db.ExecContext(t.Context(), "create table charges (id text)"); err != nil {
		t.Fatal(err)
	}
	store, err := inboxsql.New(db)
	if err != nil {
		t.Fatal(err)
	}
	const n = 20
	for i := range n {
		kafkatest.Produce(t, addresses, topic, kafkago.Message{Partition: i % 2, Value: fmt.Appendf(nil, `{"id":"order-%d"}`, i)})
	}
	want := func(became map[inbox.Outcome]int, outcome inbox.Outcome) {
		t.Helper()
		var charges int
		if err := db.QueryRowContext(t.Context(), "select count(*) from charges").Scan(&charges); err != nil {
			t.Fatal(err)
		}
		if became[outcome] != n || charges != n {
			t.Errorf("%v, want %d %s; %d charges", became, n, outcome, charges)
		}
	}
	source, err := kafka.Open(t.Context(), addresses, topic, []string{topic}, &kafka.Config{Logger: quiet()})
	if err != nil {
		t.Fatal(err)
	}
	want(handleAll(t, store, source, n), inbox.FirstAttempt)

	elsewhere := func(queue string) broker.Source {
		t.Helper()
		source, err := rabbitmq.Open(t.Context(), []string{address}, queue, &rabbitmq.Config{Logger: quiet(), Declare: &rabbitmq.Declare{}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { deleteQueue(t, address, queue) })
		term.run("replay", "run", "kafka:"+topic, "--to", "rabbitmq:"+queue, "--rabbitmq-url", address, brokers).expect(t, exitOK, "published 20 messages")
		return source
	}
	want(handleAll(t, store, elsewhere(topic+"-copies"), n), inbox.Replay)

	if _, err := db.ExecContext(t.Context(), "update inbox set expires_at = processed_at; update inbox_consumers set caught_up_at = null"); err != nil {
		t.Fatal(err)
	}
	for deleted := 0; deleted < n; {
		step, err := store.Purge(t.Context(), driver.PurgeRequest{Limit: 100})
		if err != nil {
			t.Fatal(err)
		}
		deleted += step.Deleted
	}
	term.run("replay", "plan", "kafka:"+topic, "--consumer", "billing", "--event-time", "original", "--samples", "0", brokers).rows(t, "new 0 the", "outside_window 20 its")
	want(handleAll(t, store, elsewhere(topic+"-again"), n), inbox.OutsideWindow)
}

func deleteQueue(t *testing.T, address, queue string) {
	t.Helper()
	conn, err := amqp.Dial(address)
	if err != nil {
		t.Error(err)
		return
	}
	defer func() { _ = conn.Close() }()
	ch, err := conn.Channel()
	if err == nil {
		_, err = ch.QueueDelete(queue, false, false, false)
	}
	if err != nil {
		t.Error(err)
	}
}
