package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	kafkaconsume "github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// This file tests the order of messages that are delivered from elsewhere than the consumer's source.

func TestDeliverFromDumpStaysBehindGroup(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, open := range map[string]func(*testing.T) *terminal{"postgres": onPostgres, "mysql": onMySQL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			deliverFromDump(t, open(t))
		})
	}
}

func deliverFromDump(t *testing.T, term *terminal) {
	t.Helper()
	topic, brokers, addresses := realTopic(t, 1)
	l := newLedger(term)
	produce := func(id string) {
		kafkatest.Produce(t, addresses, topic, kafkago.Message{Key: []byte("0"), Value: l.event(id, "paid", 0).Body})
	}
	dump := func(id string, offset int) string {
		path := filepath.Join(t.TempDir(), "dump.json")
		noError(t, os.WriteFile(path, fmt.Appendf(nil, `{"topic":%q,"partition":0,"offset":%d,"tstype":"create","ts":%d,"broker":1,"key":"0","payload":%q}`,
			topic, offset, time.Now().UnixMilli(), l.event(id, "paid", 0).Body), 0o600))
		return "file:" + path
	}
	started, finish := make(chan struct{}), make(chan struct{})
	ran := make(chan string, 5)
	l.onEach(func(_ *inbox.Message, b *booking) error {
		if b.ID == "slow" {
			close(started)
			<-finish
		}
		ran <- b.ID
		return nil
	})
	produce("first")
	source, err := kafka.Open(t.Context(), addresses, topic, []string{topic}, &kafka.Config{Logger: quiet()})
	noError(t, err)
	l.start(source, inbox.Config{})
	release := sync.OnceFunc(func() { close(finish) })
	defer release()
	l.wantExact(1)
	for _, id := range []string{"slow", "made", "paid"} {
		produce(id)
	}
	<-started
	group, err := kafka.OpenGroup(t.Context(), addresses, topic, topic, nil)
	noError(t, err)
	defer group.Close()
	for committed := int64(0); committed < 1; retry.Sleep(t.Context(), 20*time.Millisecond) {
		offsets, err := group.Offsets(t.Context(), kafkaconsume.Bound{})
		noError(t, err)
		committed = offsets[0].Committed
	}

	paid := dump("paid", 3)
	copied := l.event("paid", "paid", 0)
	copied.Source = "kafka:archive/0"
	copied.Headers = broker.Headers{{Name: inbox.HeaderSource, Value: []byte("kafka:" + topic + "/0")}, {Name: inbox.HeaderPosition, Value: []byte("3")}}
	l.await("count(*) from inbox_checkpoints where name like 'kafka:%' and position = 1", 1)
	l.tryDelivery(paid, "--timeout", "3s").expect(t, exitFailure, "stays at offset 1")
	l.tryDelivery(paid, brokers, "--timeout", "3s").expect(t, exitFailure, "stays at offset 1")
	l.tryDelivery(l.file(copied), brokers, "--timeout", "3s", "--lanes", "broker-key").expect(t, exitFailure, "stays at offset 1")
	l.wantRows(0, "true", "inbox_parked")
	release()
	l.tryDelivery(paid).rows(t, "already handled 1")
	l.tryDelivery(paid, brokers).rows(t, "already handled 1")
	l.tryDelivery(dump("of another log", 900), brokers).rows(t, "handled 1 the")
	if got := []string{<-ran, <-ran, <-ran, <-ran}; !slices.Equal(got, []string{"first", "slow", "made", "paid"}) {
		t.Errorf("the handler got %v", got)
	}

	// Without the brokers, only an idle consumer shows that an offset is not of its log.
	l.await("count(*) from inbox_instances where report like '%idle%'", 1)
	l.tryDelivery(dump("of another log", 900), "--timeout", "15s").rows(t, "already handled 1", "cannot wait for records", "--brokers")
}

// wantLaneOfFlag replays events of order 3 from archives, and compares their lanes with that of a live one, which publish sends.
func wantLaneOfFlag(t *testing.T, source broker.Source, publish func(*broker.Message)) {
	t.Helper()
	r := newRepair(newLedger(onSQLite(t)))
	r.exec("create table seen_lanes (lane blob)", "create trigger keep_lanes after insert on inbox_parked begin insert into seen_lanes values (new.lane); end")
	var failOnce sync.Once
	r.onEach(func(*inbox.Message, *booking) (err error) {
		failOnce.Do(func() { err = inbox.Permanent(errBug) }) // The dead letter shows the live lane.
		return err
	})
	r.start(source, inbox.Config{})
	publish(r.event("dead", "paid", 3))
	r.await("count(*) from inbox_parked where state = 'dead' and length(lane) > 0", 1)
	live := r.event("live", "paid", 3)
	publish(live)
	r.wantExact(1)

	bare := r.file(&broker.Message{Body: r.event("bare", "paid", 3).Body})
	otherKey := r.event("other key", "paid", 3)
	otherKey.Key = []byte("of the archive")
	r.tryDelivery(bare).expect(t, exitFailure, "which this message lacks", "such as --lanes json:account")
	r.tryDelivery(bare, "--lanes", "json:missing").expect(t, exitFailure, "missing")
	r.tryDelivery(bare, "--lanes", "json:order").rows(t, "handled 1 the")
	r.tryDelivery(r.file(otherKey), "--lanes", "json:order").rows(t, "handled 1 the")

	archive := []string{r.file(&broker.Message{Body: live.Body}), "--lanes", "json:order"}
	r.plan(archive...).expect(t, exitOK, "to repair: 1 key")
	r.mustRun(1)
	r.wantExact(3)
	if rows, lanes := r.number("count(*) from seen_lanes"), r.number("count(distinct lane) from seen_lanes"); rows < 4 || lanes != 1 {
		t.Errorf("%d stored messages had %d lanes, want at least 4 in one", rows, lanes)
	}
}

func TestLanesFlagOnSQSFIFO(t *testing.T) { //nolint:paralleltest // newSQSServer sets the environment.
	testenv.Slow(t)
	client := newSQSServer(t)
	name, made := client.newQueue(t, map[string]string{"FifoQueue": "true"})
	source, err := sqs.Open(t.Context(), name, &sqs.Config{Region: "elasticmq", Endpoint: client.address, WaitTime: time.Second, Logger: quiet()})
	noError(t, err)
	wantLaneOfFlag(t, source, func(m *broker.Message) {
		_, err := client.SendMessage(t.Context(), &awssqs.SendMessageInput{
			QueueUrl: made.QueueUrl, MessageBody: new(string(m.Body)), MessageGroupId: new(string(m.Key)), MessageDeduplicationId: &m.ID,
		})
		noError(t, err)
	})
}

func TestLanesFlagOnRabbitMQ(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	queue := newRabbitLog(t, "classic")
	source, err := rabbitmq.Open(t.Context(), []string{queue.release.RabbitMQ}, queue.release.Name, &rabbitmq.Config{Lanes: rabbitmq.LaneByHeader("order"), Logger: quiet()})
	noError(t, err)
	wantLaneOfFlag(t, source, func(m *broker.Message) { queue.publish(m) })
}
