package bench

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/kafka/kafkafranz"
	"github.com/ackafter/ackafter/keyfunc"
)

const (
	checkpointBacklog = 100_000
	checkpointWarmUp  = 300 // messages
	checkpointRound   = 10 * time.Second
	// checkpointWatch is how long writes are counted.
	checkpointWatch = 10 * time.Second
	manyPartitions  = 200

	defaultPolicy inbox.LostCommitsPolicy = 0
)

// BenchmarkCheckpointThroughput reads a backlog with the default OnLostCommits and with LostCommitsIgnore. An iteration has
// two rounds of each, in an order that cancels a drift of the machine. The least and the greatest ratio show the noise.
func BenchmarkCheckpointThroughput(b *testing.B) {
	topic := newCheckpointTopic(b, partitions)
	topic.send(b, checkpointBacklog)
	for _, source := range []string{"kafka", "kafkafranz"} {
		b.Run(source, func(b *testing.B) {
			rate := func(policy inbox.LostCommitsPolicy) float64 {
				return startCheckpointRun(b, topic, source, policy).rate()
			}
			rate(defaultPolicy) // It warms the servers up.
			var sumWith, sumWithout float64
			var ratios []float64
			for b.Loop() {
				with := rate(defaultPolicy)
				without := rate(inbox.LostCommitsIgnore)
				without += rate(inbox.LostCommitsIgnore)
				with += rate(defaultPolicy)
				ratios = append(ratios, with/without)
				sumWith += with
				sumWithout += without
			}
			b.ReportMetric(sumWith/float64(2*b.N), "default-msg/s")
			b.ReportMetric(sumWithout/float64(2*b.N), "ignore-msg/s")
			b.ReportMetric(sumWith/sumWithout, "ratio")
			b.ReportMetric(slices.Min(ratios), "ratio-min")
			b.ReportMetric(slices.Max(ratios), "ratio-max")
		})
	}
}

// BenchmarkCheckpointWrites counts the transactions that write checkpoints, while all of 200 partitions move and while none does.
func BenchmarkCheckpointWrites(b *testing.B) {
	topic := newCheckpointTopic(b, manyPartitions)
	r := startCheckpointRun(b, topic, "kafka", defaultPolicy)
	defer r.stop()
	r.exec(`create table writes (id bigint primary key);
create function note_write() returns trigger language plpgsql as
  'begin insert into writes values (txid_current()) on conflict do nothing; return null; end';
create trigger note_write after insert or update or delete on inbox_checkpoints execute function note_write()`)
	topic.send(b, manyPartitions)
	var busy, idle float64
	for b.Loop() {
		busy += r.writeRate(topic.sent, func() { topic.send(b, manyPartitions) })
		idle += r.writeRate(topic.sent, func() {})
	}
	b.ReportMetric(busy/float64(b.N), "busy-tx/s")
	b.ReportMetric(idle/float64(b.N), "idle-tx/s")
}

// writeRate waits for the checkpoints of the sent messages. Then it counts the writes while it repeats work.
func (r *checkpointRun) writeRate(sent int, work func()) float64 {
	r.await(func() bool { return r.checkpointed() == sent })
	r.exec("delete from writes")
	start := time.Now()
	for tick := time.Tick(time.Second / 2); time.Since(start) < checkpointWatch; <-tick {
		work()
	}
	return float64(r.count("select count(*) from writes")) / time.Since(start).Seconds()
}

type checkpointTopic struct {
	name             string
	brokers          []string
	partitions, sent int
}

func newCheckpointTopic(b *testing.B, partitions int) *checkpointTopic {
	t := &checkpointTopic{name: servers.Name(b), brokers: servers.Kafka(b), partitions: partitions}
	kafkatest.CreateTopic(b, t.brokers, t.name, int32(partitions), nil)
	return t
}

func (t *checkpointTopic) send(b *testing.B, count int) {
	messages := make([]kafkago.Message, count)
	for i := range messages {
		body := fmt.Appendf(nil, `{"id":%d,"note":"%*s"}`, t.sent, bodySize, "")
		messages[i] = kafkago.Message{Partition: t.sent % t.partitions, Key: fmt.Append(nil, t.sent), Value: body}
		t.sent++
	}
	kafkatest.Produce(b, t.brokers, t.name, messages...)
}

// checkpointRun is a consumer with a new group and new tables. Its handler inserts one row.
type checkpointRun struct {
	b       *testing.B
	policy  inbox.LostCommitsPolicy
	pool    *pgxpool.Pool
	handled atomic.Int64
	stop    func()
}

func startCheckpointRun(b *testing.B, topic *checkpointTopic, sourceName string, policy inbox.LostCommitsPolicy) *checkpointRun {
	db := pgtest.Schema(b, pgtest.URL(b, "ACKAFTER_TEST_POSTGRES_DURABLE"))
	r := &checkpointRun{b: b, policy: policy, pool: db.Pool(b, func(c *pgxpool.Config) { c.MaxConns = 8 })}
	r.exec("create table effects (id text)")
	quiet := slog.New(slog.DiscardHandler)
	store, err := inboxpgx.New(r.pool)
	r.must(err)
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), r.handle, &inbox.Config{OnLostCommits: policy, Logger: quiet})
	r.must(err)
	var source broker.Source
	if sourceName == "kafkafranz" {
		source, err = kafkafranz.Open(b.Context(), topic.brokers, servers.Name(b), []string{topic.name}, &kafkafranz.Config{Logger: quiet})
	} else {
		source, err = kafka.Open(b.Context(), topic.brokers, servers.Name(b), []string{topic.name}, &kafka.Config{Logger: quiet})
	}
	r.must(err)

	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := consumer.Run(ctx, source); err != nil {
			b.Error(err)
		}
	})
	r.stop = func() {
		cancel()
		running.Wait()
		r.pool.Close()
	}
	return r
}

func (r *checkpointRun) handle(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	r.handled.Add(1)
	_, err := tx.Exec(ctx, "insert into effects values ($1)", m.MessageKey)
	return err
}

// rate returns the messages per second of one round, and ends the run.
func (r *checkpointRun) rate() float64 {
	defer r.stop()
	r.await(func() bool { return r.handled.Load() >= checkpointWarmUp })
	first := r.handled.Load()
	start := time.Now()
	r.await(func() bool { return time.Since(start) >= checkpointRound || r.handled.Load() >= checkpointBacklog })
	rate := float64(r.handled.Load()-first) / time.Since(start).Seconds()
	hasCheckpoints := r.count("select count(*) from inbox_checkpoints") > 0
	if hasCheckpoints != (r.policy == defaultPolicy) {
		r.b.Fatalf("policy %d has stored checkpoints: %t", r.policy, hasCheckpoints)
	}
	return rate
}

// checkpointed returns the number of messages that the checkpoints cover.
func (r *checkpointRun) checkpointed() int {
	return r.count("select coalesce(sum(position), 0) from inbox_checkpoints where name like 'kafka:%'")
}

func (r *checkpointRun) await(done func() bool) {
	for start := time.Now(); !done(); <-time.After(20 * time.Millisecond) {
		if time.Since(start) > 2*time.Minute {
			r.b.Fatalf("the consumer is stuck after %d messages", r.handled.Load())
		}
	}
}

func (r *checkpointRun) exec(statement string) {
	_, err := r.pool.Exec(r.b.Context(), statement)
	r.must(err)
}

func (r *checkpointRun) count(query string) (n int) {
	r.must(r.pool.QueryRow(r.b.Context(), query).Scan(&n))
	return n
}

func (r *checkpointRun) must(err error) {
	if err != nil {
		r.b.Fatal(err)
	}
}
