package relay_test

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/sqs"
)

// Kafka deletes by a record's timestamp, so a row that has waited needs a new one.
func TestOutboxKafkaOldRow(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name, timestamps       string
		cfg                    kafka.PublisherConfig
		recordIsOld, timeIsOld bool
	}{
		{name: "default", timestamps: "CreateTime", timeIsOld: true},
		{name: "kept", timestamps: "CreateTime", cfg: kafka.PublisherConfig{KeepTimestamps: true}, recordIsOld: true, timeIsOld: true},
		{name: "append time", timestamps: "LogAppendTime"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			retention := time.Hour
			if row.recordIsOld {
				retention = 24 * time.Hour
			}
			tp := kit.NewTopicOf(t, servers.Kafka(t), kafkago.TopicConfig{NumPartitions: 1, ReplicationFactor: 1, ConfigEntries: []kafkago.ConfigEntry{
				{ConfigName: "retention.ms", ConfigValue: strconv.FormatInt(retention.Milliseconds(), 10)},
				{ConfigName: "message.timestamp.type", ConfigValue: row.timestamps},
			}})
			r := newOutboxRig(t)
			r.add("a", "old")
			if _, err := r.pool.Exec(t.Context(), "update inbox_outbox set created_at = created_at - interval '2 hours'"); err != nil {
				t.Fatal(err)
			}
			added := r.list()[0].Message.Time.Truncate(time.Millisecond)
			r.run(kit.Closing(kafka.OpenPublisher(t.Context(), tp.Brokers, tp.Name, &row.cfg))(t))
			r.awaitEmpty()

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			// The broker's own index of times, which its retention uses too.
			recent, err := tp.Client.ListOffsets(ctx, &kafkago.ListOffsetsRequest{Topics: map[string][]kafkago.OffsetRequest{
				tp.Name: {kafkago.TimeOffsetOf(0, time.Now().Add(-time.Hour))},
			}})
			if err != nil {
				t.Fatal(err)
			}
			if _, found := recent.Topics[tp.Name][0].Offsets[0]; found == row.recordIsOld {
				t.Errorf("the record is of the last hour: %v, want %v", found, !row.recordIsOld)
			}
			for _, source := range []broker.Source{tp.Source(), kit.Closing(kafka.OpenRange(ctx, tp.Brokers, tp.Name, nil, nil))(t)} {
				m := kit.Receive(t, source, 1)[0].Message
				if m.Time.Equal(added) != row.timeIsOld {
					t.Errorf("%T: the time is %v, and the row was added at %v", source, m.Time, added)
				}
				if _, has := m.Headers.Get("ackafter-created"); has == row.timeIsOld {
					t.Errorf("%T: the headers are %q", source, m.Headers)
				}
			}
		})
	}
}

// The client library cannot write every time as a timestamp.
func TestKafkaDistantTime(t *testing.T) {
	t.Parallel()
	tp := kit.NewTopic(t, servers.Kafka(t), 1)
	p, source := kit.Closing(kafka.OpenPublisher(t.Context(), tp.Brokers, tp.Name, nil))(t), tp.Source()
	for _, year := range []int{1600, 2570, 9999} {
		want := time.Date(year, time.March, 1, 0, 0, 0, 0, time.UTC)
		if err := p.Publish(t.Context(), &broker.Message{Body: []byte("a"), Time: want}); err != nil {
			t.Fatal(err)
		}
		d := kit.Receive(t, source, 1)[0]
		if !d.Message.Time.Equal(want) {
			t.Errorf("the time is %v, want %v", d.Message.Time, want)
		}
		if err := d.Ack(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// A Lane without a Key reaches the consumer as one lane, in order.
func TestOutboxLaneWithoutKey(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, *outboxRig) (broker.Publisher, broker.Source){
		"kafka": func(t *testing.T, r *outboxRig) (broker.Publisher, broker.Source) {
			tp := kit.NewTopic(t, servers.Kafka(t), 3)
			return r.openKafka(tp), tp.Source()
		},
		"sqs": func(t *testing.T, _ *outboxRig) (broker.Publisher, broker.Source) {
			q, log := kit.NewSQSQueue(t, true, nil), testenv.Logger(t)
			return kit.Closing(sqs.OpenPublisher(t.Context(), q.URL, &sqs.PublisherConfig{Client: q.Client, Logger: log}))(t),
				kit.Closing(sqs.Open(t.Context(), q.URL, &sqs.Config{Client: q.Client, Logger: log}))(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "kafka" {
				testenv.Slow(t)
			}
			r := newOutboxRig(t)
			p, source := open(t, r)
			var want, got, lanes []string
			for i := range 30 {
				want = append(want, strconv.Itoa(i))
				r.commit(outbox.Message{Destination: rigDestination, Lane: "order-7", Body: []byte(want[i])})
			}
			r.run(p)
			r.awaitEmpty()
			for range want {
				d := kit.Receive(t, source, 1)[0]
				got, lanes = append(got, string(d.Message.Body)), append(lanes, d.Lane)
				if name == "kafka" && d.Message.Key != nil {
					t.Errorf("the record has the key %q", d.Message.Key)
				}
				if err := d.Ack(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if lanes = slices.Compact(lanes); !slices.Equal(got, want) || len(lanes) != 1 || lanes[0] == "" {
				t.Errorf("received %v in %d lanes, want one lane in order", got, len(lanes))
			}
		})
	}
}
