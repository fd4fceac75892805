package bench

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/farnet"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/rabbitmq"
	sqssource "github.com/ackafter/ackafter/sqs"
)

var queueKinds = []string{"classic", "quorum", "SQS"}

// BenchmarkAddedInstances compares the rate of four instances with that of one, on a backlog with a handler of 1 s. It fails below 3.4.
func BenchmarkAddedInstances(b *testing.B) {
	const perInstance = 150
	for _, kind := range queueKinds {
		b.Run(kind, func(b *testing.B) {
			for b.Loop() {
				var one, four, late float64
				var passes sync.WaitGroup // The handlers only sleep, so the passes do not disturb each other.
				for _, pass := range []struct {
					rate        *float64
					first, then int
				}{{&one, 1, 0}, {&four, 4, 0}, {&late, 1, 3}} {
					backlog := newBacklog(b, kind, perInstance*(pass.first+pass.then), time.Second)
					passes.Go(func() { *pass.rate = backlog.drain(pass.first, pass.then) })
				}
				passes.Wait()
				b.ReportMetric(four/one, "ratio")
				b.ReportMetric(late/one, "late-ratio")
				if min(four, late)/one < 3.4 {
					b.Errorf("four instances have %.2f of the rate of one, and %.2f if three join late", four/one, late/one)
				}
			}
		})
	}
}

// BenchmarkPacedRate compares a warm instance on its defaults with one that has a fixed MaxInFlight. It fails below 0.85.
func BenchmarkPacedRate(b *testing.B) {
	for _, kind := range queueKinds {
		for _, rtt := range []time.Duration{time.Millisecond, 20 * time.Millisecond} {
			b.Run(fmt.Sprint(kind, "/", rtt), func(b *testing.B) {
				rates := map[int][]float64{}
				for b.Loop() {
					for _, maxInFlight := range []int{0, 1000} {
						backlog := newBacklog(b, kind, 6000, 0)
						backlog.maxInFlight = maxInFlight
						backlog.dial = farnet.Dialer(rtt)
						rates[maxInFlight] = append(rates[maxInFlight], backlog.drainWarm())
					}
				}
				ratio := median(rates[0]) / median(rates[1000])
				b.ReportMetric(median(rates[0]), "msg/s")
				b.ReportMetric(ratio, "ratio")
				if ratio < 0.85 {
					b.Errorf("the defaults have %.2f of the rate with a fixed limit", ratio)
				}
			})
		}
	}
}

// queueBacklog is a filled queue with a database of its own. Each instance has its own pool and source.
type queueBacklog struct {
	b           *testing.B
	database    string
	open        func(context.Context) (broker.Source, error)
	dial        dialFunc
	messages    int64
	handlerTime time.Duration
	maxInFlight int
	handled     atomic.Int64
	instances   sync.WaitGroup
}

func newBacklog(b *testing.B, kind string, messages int, handlerTime time.Duration) *queueBacklog {
	ctx := b.Context()
	q := &queueBacklog{b: b, database: postgresShop(b, pgtest.URL(b, envPostgres)).address, dial: new(net.Dialer).DialContext, messages: int64(messages), handlerTime: handlerTime}
	j := &job{group: "ackafter-bench-" + randomName(), servers: addresses{rabbitmq: servers.RabbitMQ(b).URL, sqs: servers.SQS(b)}}
	var filled queue
	if kind == "SQS" {
		filled = q.onSQS(j)
	} else {
		filled = q.onRabbitMQ(j, kind)
	}
	b.Cleanup(func() { _, _ = filled.remove(context.WithoutCancel(ctx)) })
	bodies := make([][]byte, messages)
	for i := range bodies {
		bodies[i] = fmt.Appendf(nil, `{"id":%d}`, i)
	}
	require(b, filled.fill(ctx, bodies))
	return q
}

func (q *queueBacklog) onRabbitMQ(j *job, kind string) queue {
	conn, err := amqp.Dial(j.servers.rabbitmq)
	require(q.b, err)
	channel, err := conn.Channel()
	require(q.b, err)
	_, err = channel.QueueDeclare(j.group, true, false, false, false, amqp.Table{"x-queue-type": kind})
	require(q.b, err)
	q.open = func(ctx context.Context) (broker.Source, error) {
		return rabbitmq.Open(ctx, []string{j.servers.rabbitmq}, j.group, &rabbitmq.Config{Dial: q.dial, Logger: silent})
	}
	return &rabbitQueue{name: j.group, conn: conn, channel: channel}
}

func (q *queueBacklog) onSQS(j *job) queue {
	created, err := newSQSQueue(q.b.Context(), j)
	require(q.b, err)
	near, _ := created.(*sqsQueue)
	q.open = func(ctx context.Context) (broker.Source, error) {
		transport := &http.Transport{DialContext: q.dial, MaxIdleConnsPerHost: 64}
		q.b.Cleanup(transport.CloseIdleConnections)
		client := sqs.New(near.client.Options(), func(o *sqs.Options) { o.HTTPClient = &http.Client{Transport: transport} })
		return sqssource.Open(ctx, *near.url, &sqssource.Config{Client: client, Logger: silent})
	}
	return created
}

func (q *queueBacklog) run(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, q.database+"&pool_max_conns=5")
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	consumer, err := inbox.New(store, consumerName, keyfunc.JSON("id"), func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		defer q.handled.Add(1)
		retry.Sleep(ctx, q.handlerTime)
		_, err := tx.Exec(ctx, insertBooking, m.MessageKey, "paid", 1, 1)
		return err
	}, &inbox.Config{MaxInFlight: q.maxInFlight, Logger: silent})
	if err != nil {
		return err
	}
	source, err := q.open(ctx)
	if err != nil {
		return err
	}
	return consumer.Run(ctx, source)
}

func (q *queueBacklog) start(ctx context.Context, instances int) {
	for range instances {
		q.instances.Go(func() {
			if err := q.run(ctx); err != nil {
				q.b.Error(err)
			}
		})
	}
}

// rateUntil returns the messages per second from now until a number is handled.
func (q *queueBacklog) rateUntil(handled int64) float64 {
	start := time.Now()
	before := q.handled.Load()
	for q.handled.Load() < handled && !q.b.Failed() {
		retry.Sleep(q.b.Context(), time.Millisecond)
	}
	return float64(handled-before) / time.Since(start).Seconds()
}

// drain returns the rate from the start of the last instance until the last message. The late ones join after 20 messages.
func (q *queueBacklog) drain(first, late int) float64 {
	ctx, stop := context.WithCancel(q.b.Context())
	defer q.instances.Wait()
	defer stop()
	q.start(ctx, first)
	if late > 0 {
		q.rateUntil(20)
		q.start(ctx, late)
	}
	return q.rateUntil(q.messages)
}

// drainWarm returns the rate of one instance after the first third of the messages.
func (q *queueBacklog) drainWarm() float64 {
	ctx, stop := context.WithCancel(q.b.Context())
	defer q.instances.Wait()
	defer stop()
	q.start(ctx, 1)
	q.rateUntil(q.messages / 3)
	return q.rateUntil(q.messages)
}
