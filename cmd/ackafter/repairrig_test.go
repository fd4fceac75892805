package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
)

// realLog is a topic or a stream of one test.
type realLog struct {
	t       *testing.T
	release ledgerRelease
	// args are the SOURCE of a command line, and the flag with the broker's address.
	args      []string
	publisher broker.Publisher
}

func newTopicLog(t *testing.T, partitions int32) *realLog {
	t.Helper()
	topic, flag, addresses := realTopic(t, partitions)
	publisher, err := kafka.OpenPublisher(t.Context(), addresses, topic, &kafka.PublisherConfig{Logger: quiet()})
	noError(t, err)
	t.Cleanup(func() { noError(t, publisher.Close(context.WithoutCancel(t.Context()))) })
	return &realLog{t, ledgerRelease{Brokers: addresses, Name: topic}, []string{"kafka:" + topic, flag}, publisher}
}

// newRabbitLog declares a queue of a type, such as "stream".
func newRabbitLog(t *testing.T, kind string) *realLog {
	t.Helper()
	address := testenv.Server(t, "ACKAFTER_TEST_RABBITMQ")
	name := fmt.Sprintf("ackafter-repair-%d", time.Now().UnixNano())
	conn, err := amqp.Dial(address)
	noError(t, err)
	defer func() { _ = conn.Close() }()
	channel, err := conn.Channel()
	noError(t, err)
	_, err = channel.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": kind})
	noError(t, err)
	t.Cleanup(func() { deleteQueue(t, address, name) })
	publisher, err := rabbitmq.OpenPublisher(t.Context(), []string{address}, "", &rabbitmq.PublisherConfig{RoutingKey: name, Logger: quiet()})
	noError(t, err)
	t.Cleanup(func() { noError(t, publisher.Close(context.WithoutCancel(t.Context()))) })
	return &realLog{t, ledgerRelease{RabbitMQ: address, Name: name}, []string{"rabbitmq:" + name, "--rabbitmq-url=" + address}, publisher}
}

// publish may be called by any goroutine. It also puts the broker key into the header "order".
func (r *realLog) publish(messages ...*broker.Message) {
	for _, m := range messages {
		m.Headers = broker.Headers{{Name: "order", Value: m.Key}}
	}
	if err := r.publisher.Publish(r.t.Context(), messages...); err != nil {
		r.t.Error(err)
	}
}

func (r *realLog) kafkaSource() broker.Source {
	source, err := kafka.Open(r.t.Context(), r.release.Brokers, r.release.Name, []string{r.release.Name}, &kafka.Config{Logger: quiet()})
	noError(r.t, err)
	return source
}

// repair runs the commands of a repair on a ledger, for all that it has handled since its creation.
type repair struct {
	*ledger
	from, to string
	path     string
}

func newRepair(l *ledger) *repair {
	return &repair{ledger: l, from: time.Now().Add(-time.Minute).Format(time.RFC3339), path: filepath.Join(l.t.TempDir(), "keys.jsonl")}
}

// nextMoment returns a time after all that has been handled, and before all that will be. SQLite's clock counts milliseconds.
func nextMoment() string {
	const tick = 2 * time.Millisecond
	retry.Sleep(context.Background(), tick)
	defer retry.Sleep(context.Background(), tick)
	return time.Now().Format(time.RFC3339Nano)
}

// plan ends the period at its first call. It replaces the key file.
func (r *repair) plan(args ...string) output {
	if r.to == "" {
		r.to = nextMoment()
	}
	_ = os.Remove(r.path)
	return r.operate(slices.Concat([]string{"replay", "plan"}, args, []string{"--consumer", "billing", "--handled-from", r.from, "--handled-to", r.to, "--keys", r.path})...)
}

func (r *repair) lines() (lines []file.KeyLine) {
	r.t.Helper()
	text, err := os.ReadFile(r.path)
	noError(r.t, err)
	noError(r.t, file.ReadKeys(bytes.NewReader(text), func(line file.KeyLine) error {
		lines = append(lines, line)
		return nil
	}))
	return lines
}

// wantKeys checks the file, in any order.
func (r *repair) wantKeys(want ...string) {
	r.t.Helper()
	var got []string
	for _, line := range r.lines() {
		got = append(got, line.MessageKey)
	}
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		r.t.Fatalf("the plan lists %q, want %q", got, want)
	}
}

// revert takes back the booking of each line, whose key must be the event's id.
func (r *repair) revert() {
	r.t.Helper()
	for _, line := range r.lines() {
		r.exec("update totals set total = total - coalesce((select sum(amount) from bookings where order_id = totals.id and id = '"+line.MessageKey+"'), 0)",
			"delete from bookings where id = '"+line.MessageKey+"'")
	}
}

func (r *repair) undo() output {
	return r.operate("forget", "--undo", "--from", r.path, "--note", "why", "--yes")
}

func (r *repair) replay(args ...string) output {
	return r.operate(slices.Concat([]string{"replay", "run"}, args, []string{"--keys", r.path, "--to", "consumer:billing"})...)
}

// erase accepts that the keys hold no data.
func (r *repair) erase(args ...string) {
	r.t.Helper()
	nextMoment()
	defer nextMoment()
	o := r.operate(slices.Concat([]string{"forget"}, args, []string{"--note", "request", "--yes"})...)
	if o.code != exitOK && o.code != exitNotFound {
		r.t.Fatalf("forget %q: exit code %d: %s", args, o.code, o.stderr)
	}
}

// handled publishes events of the type "paid" in memory, and waits for their keys.
func (r *repair) handled(ids ...string) (messages []*broker.Message) {
	r.t.Helper()
	before := r.number("count(*) from inbox")
	messages = r.events(ids...)
	r.queue.Publish(messages...)
	r.await("count(*) from inbox", before+len(ids))
	return messages
}

func (l *ledger) events(ids ...string) (messages []*broker.Message) {
	for i, id := range ids {
		messages = append(messages, l.event(id, "paid", i%ledgerOrders))
	}
	return messages
}

func numbered(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint(prefix, i))
	}
	return ids
}
