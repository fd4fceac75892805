package sources_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/rabbitmq"
)

// The consumers of TestDeadLettersAreCopied, by where their dead letters go.
const (
	toQueue = "to-queue"
	toTopic = "to-topic"
)

// Two consumers of a topic, one of which has its dead letters copied to a queue, the
// other one to a topic. Their process is killed with -9 several times, and the queue's
// broker is away for a while: consumption goes on, every dead letter has a copy, and
// there is no other.
func TestDeadLettersAreCopied(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	const each = 150
	own, server := servers.OwnRabbitMQ(t)
	url := servers.PostgresDurable(t)
	line := kit.NewRabbitQueue(t, server, "quorum", nil, kit.OpenPool(t, url))
	p := &pipeline{t: t, topic: kit.NewTopic(t, servers.Kafka(t), 4), pool: line.Pool}
	letters := kit.NewTopic(t, servers.Kafka(t), 1)
	if _, err := p.pool.Exec(t.Context(), "create table effects (key text not null)"); err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	child := &kit.Process{T: t, Path: self, Log: filepath.Join(t.TempDir(), "child.log"), Env: []string{
		"ACKAFTER_CHILD=deadcopies", "CHILD_URL=" + url, "CHILD_BROKERS=" + strings.Join(p.topic.Brokers, ","), "CHILD_TOPIC=" + p.topic.Name,
		"CHILD_LETTERS=" + letters.Name, "CHILD_RABBITMQ=" + server.URL, "CHILD_QUEUE=" + line.Queue,
	}}
	written := 0
	// produce writes some more messages, of which every third one dies.
	produce := func() {
		t.Helper()
		for partition := range 4 {
			var ms []kafkago.Message
			for i := partition; i < each; i += 4 {
				n := written + i
				ms = append(ms, kafkago.Message{Key: fmt.Append(nil, n), Value: fmt.Appendf(nil, `{"id":"m-%d","dies":%t}`, n, n%3 == 0)})
			}
			p.write(partition, ms...)
		}
		written += each
	}
	dead := func(consumer string) int {
		return kit.Count(t, p.pool, "select count(*) from inbox_parked where consumer = $1 and state = 'dead'", consumer)
	}
	handled := func(consumer string) bool {
		return dead(consumer) == written/3 && kit.Count(t, p.pool, "select count(*) from inbox where consumer = $1", consumer) == written-written/3
	}
	copied := func() int {
		return kit.Count(t, p.pool, "select count(*) from inbox_parked where copied_at is not null")
	}
	kill := func() {
		t.Helper()
		if err := child.End(syscall.SIGKILL); err == nil {
			t.Fatalf("the child had ended before it was killed: %s", child.Tail())
		}
		child.Start()
	}

	child.Start()
	for range 2 { // It dies while it copies.
		before := copied()
		produce()
		kit.Eventually(t, time.Minute, "some copies; log: "+child.Tail(), func() bool { return copied() >= before+3 })
		kill()
	}
	kit.Eventually(t, time.Minute, "a copy in the third life", func() bool { return dead(toQueue) > 0 && copied() > 0 && handled(toTopic) })

	own.Crash(t)
	produce()
	kit.Eventually(t, time.Minute, "all are handled while the queue's broker is away", func() bool { return handled(toQueue) && handled(toTopic) })
	kit.Eventually(t, time.Minute, "all copies to the topic", func() bool {
		return kit.Count(t, p.pool, "select count(*) from inbox_parked where consumer = $1 and copied_at is null", toTopic) == 0
	})
	if n := kit.Count(t, p.pool, "select count(*) from inbox_parked where consumer = $1 and copy_at is not null", toQueue); n == 0 {
		t.Error("nothing waits for the broker that is away")
	}
	own.Start(t)
	kill() // What it had leased comes again.
	kit.Eventually(t, 2*time.Minute, "no copy is wanted; log: "+child.Tail(), func() bool {
		return kit.Count(t, p.pool, "select count(*) from inbox_parked where copy_at is not null") == 0
	})
	if err := child.End(syscall.SIGTERM); err != nil {
		t.Errorf("the child stopped with %v: %s", err, child.Tail())
	}
	if n := kit.Count(t, p.pool, "select count(*) from inbox_parked where copied_at is null"); n != 0 || !handled(toQueue) || !handled(toTopic) {
		t.Errorf("%d dead letters have no copy; all handled: %v, %v", n, handled(toQueue), handled(toTopic))
	}
	checkCopies(t, p.pool, toQueue, queueBodies(t, line.In(t)))
	checkCopies(t, p.pool, toTopic, topicBodies(t, letters))
}

// queueBodies empties a queue and returns how often each body was in it.
func queueBodies(t *testing.T, line *kit.RabbitLine) map[string]int {
	t.Helper()
	bodies := map[string]int{}
	for {
		d, ok, err := line.Ch.Get(line.Queue, true)
		if err != nil {
			t.Fatal(err)
		}
		if !ok {
			return bodies
		}
		bodies[string(d.Body)]++
	}
}

func topicBodies(t *testing.T, tp *kit.Topic) map[string]int {
	t.Helper()
	end, err := tp.End(t.Context(), tp.Name, 0)
	if err != nil {
		t.Fatal(err)
	}
	r := kafkago.NewReader(kafkago.ReaderConfig{Brokers: tp.Brokers, Topic: tp.Name, Partition: 0, MaxWait: 100 * time.Millisecond})
	defer r.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	bodies := map[string]int{}
	for n := int64(0); n < end; {
		m, err := r.ReadMessage(ctx)
		if err != nil {
			t.Fatal(err)
		}
		bodies[string(m.Value)]++
		n = m.Offset + 1
	}
	return bodies
}

// checkCopies checks that each dead letter of a consumer has a copy, and that there is
// no copy of anything else.
func checkCopies(t *testing.T, pool *pgxpool.Pool, consumer string, bodies map[string]int) {
	t.Helper()
	rows, err := pool.Query(t.Context(), "select convert_from(body, 'UTF8') from inbox_parked where consumer = $1", consumer)
	if err != nil {
		t.Fatal(err)
	}
	dead, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		t.Fatal(err)
	}
	copies := 0
	for _, body := range dead {
		if bodies[body] == 0 {
			t.Errorf("%s: no copy of %s", consumer, body)
		}
		copies += bodies[body]
		delete(bodies, body)
	}
	if len(bodies) > 0 {
		t.Errorf("%s: copies without a dead letter: %v", consumer, bodies)
	}
	t.Logf("%s: %d dead letters, %d copies", consumer, len(dead), copies)
}

// deadcopiesChild is the main function of the child process.
func deadcopiesChild(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CHILD_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	queue := os.Getenv("CHILD_QUEUE")
	rabbit, err := rabbitmq.OpenPublisher(ctx, []string{os.Getenv("CHILD_RABBITMQ")}, "", &rabbitmq.PublisherConfig{RoutingKey: queue})
	if err != nil {
		return err
	}
	brokers := strings.Split(os.Getenv("CHILD_BROKERS"), ",")
	letters, err := kafka.OpenPublisher(ctx, brokers, os.Getenv("CHILD_LETTERS"), nil)
	if err != nil {
		return err
	}
	handler := func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if strings.Contains(string(m.Body), `"dies":true`) {
			return inbox.Permanent(errors.New("it was made to die"))
		}
		return kit.Effect(ctx, tx, m)
	}
	var running sync.WaitGroup
	errs := make([]error, 2)
	for i, to := range []struct {
		name string
		copy broker.Publisher
	}{{toQueue, rabbit}, {toTopic, letters}} {
		consumer, err := inbox.New(store, to.name, keyfunc.JSON("id"), handler, &inbox.Config{
			Workers: 1, BatchSize: 5, AckTimeout: time.Second, Retry: inbox.Retry{MaxCrashes: -1},
			Parking: inbox.Parking{CopyDead: to.copy, Poll: 200 * time.Millisecond},
			Logger:  slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
		})
		if err != nil {
			return err
		}
		topic := os.Getenv("CHILD_TOPIC")
		src, err := kafka.Open(ctx, brokers, to.name+"-"+topic, []string{topic}, &kafka.Config{SessionTimeout: kit.KilledSession})
		if err != nil {
			return err
		}
		running.Go(func() { errs[i] = consumer.Run(ctx, src) })
	}
	kit.AnnounceReady()
	running.Wait()
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return errors.Join(append(errs, rabbit.Close(closing), letters.Close(closing))...)
}
