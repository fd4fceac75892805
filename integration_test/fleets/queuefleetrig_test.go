package fleets_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// fleetDeliveryLimit is the broker's own limit, after which it removes a message.
const fleetDeliveryLimit = 5

// queueFleetSetup is what a process of a queueFleet is told. It has either RabbitMQ or SQS.
type queueFleetSetup struct {
	Name, Database, Queue string
	RabbitMQ              []string
	SQS                   string
}

const envQueueFleet = "CHILD_QUEUE_FLEET"

// queueFleetChild runs a consumer on its defaults. Its handler takes as long as the table pace says.
func queueFleetChild(ctx context.Context) error {
	var s queueFleetSetup
	if err := json.Unmarshal([]byte(os.Getenv(envQueueFleet)), &s); err != nil {
		return fmt.Errorf("%s: %w", envQueueFleet, err)
	}
	pool, err := pgxpool.New(ctx, s.Database+"&pool_max_conns=6")
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		var took time.Duration
		err := tx.QueryRow(ctx, "insert into effects values ($1, $2) returning (select handler from pace)", m.MessageKey, s.Name).Scan(&took)
		retry.Sleep(ctx, took)
		return err
	}, nil)
	if err != nil {
		return err
	}
	var source broker.Source
	if s.SQS != "" {
		source, err = sqs.Open(ctx, s.Queue, &sqs.Config{Endpoint: s.SQS})
	} else {
		source, err = rabbitmq.Open(ctx, s.RabbitMQ, s.Queue, nil)
	}
	if err != nil {
		return err
	}
	kit.AnnounceReady()
	return consumer.Run(ctx, source)
}

// queueFleet is processes that compete for the messages of one queue.
type queueFleet struct {
	*testing.T
	pool      *pgxpool.Pool
	setup     queueFleetSetup
	send      func(bodies []string)
	sent      int
	processes []*kit.Process
}

// onEachQueue runs a test on each kind of queue. Without the full tier, it runs on one of each broker.
func onEachQueue(t *testing.T, test func(f *queueFleet)) {
	t.Helper()
	testenv.Slow(t)
	for _, kind := range []string{"quorum", "classic", "standard", "fifo"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			if kind == "classic" || kind == "fifo" {
				testenv.FullOnly(t)
			}
			f := newQueueFleet(t)
			if fifo, isSQS := kit.SQSKinds[kind]; isSQS {
				f.useSQS(fifo)
			} else {
				f.useRabbitMQ(servers.RabbitMQ(t), kind)
			}
			test(f)
		})
	}
}

func newQueueFleet(t *testing.T) *queueFleet {
	t.Helper()
	f := &queueFleet{T: t, setup: queueFleetSetup{Database: servers.Postgres(t)}}
	f.pool = kit.OpenPool(t, f.setup.Database)
	if _, err := f.pool.Exec(t.Context(), "create table effects (key text, process text); create table pace as select interval '0' as handler"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, p := range f.processes {
			if t.Failed() {
				t.Log(p.Tail())
			}
		}
	})
	return f
}

func (f *queueFleet) useSQS(fifo bool) {
	dead := kit.NewSQSQueue(f.T, fifo, nil)
	q := kit.NewSQSQueue(f.T, fifo, map[string]string{"RedrivePolicy": fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%d}`, dead.ARN(), fleetDeliveryLimit)})
	f.setup.SQS = q.Address
	f.setup.Queue = q.Name
	f.send = func(bodies []string) {
		messages := make([]kit.SQSMessage, len(bodies))
		for i, body := range bodies {
			messages[i] = kit.SQSMessage{Group: fmt.Sprint("k", i%100), Body: body}
		}
		q.Send(messages...)
	}
}

func (f *queueFleet) useRabbitMQ(server *servers.RabbitMQServer, kind string) {
	arguments := amqp.Table{}
	if kind == "quorum" {
		arguments["x-delivery-limit"] = fleetDeliveryLimit
	}
	q := kit.NewRabbitQueue(f.T, server, kind, arguments, nil)
	f.setup.RabbitMQ = []string{server.URL}
	f.setup.Queue = q.Queue
	f.send = func(bodies []string) { q.In(f.T).PublishBodies(bodies...) }
}

func (f *queueFleet) publish(n int) {
	bodies := make([]string, n)
	for i := range bodies {
		f.sent++
		bodies[i] = fmt.Sprintf(`{"id":"m-%d"}`, f.sent)
	}
	f.send(bodies)
}

func (f *queueFleet) setHandlerTime(d time.Duration) {
	if _, err := f.pool.Exec(f.Context(), "update pace set handler = $1", d); err != nil {
		f.Fatal(err)
	}
}

// add starts a process under a new name.
func (f *queueFleet) add() (p *kit.Process, name string) {
	self, err := os.Executable()
	if err != nil {
		f.Fatal(err)
	}
	f.setup.Name = fmt.Sprint("process-", len(f.processes))
	setup, err := json.Marshal(f.setup)
	if err != nil {
		f.Fatal(err)
	}
	p = &kit.Process{T: f.T, Path: self, Log: filepath.Join(f.TempDir(), "child.log"), Env: []string{"ACKAFTER_CHILD=queuefleet", envQueueFleet + "=" + string(setup)}}
	f.processes = append(f.processes, p)
	p.Start()
	return p, f.setup.Name
}

// addWorking is add, and waits until the process has handled a message.
func (f *queueFleet) addWorking() *kit.Process {
	p, name := f.add()
	kit.Eventually(f.T, time.Minute, name+" handles a message", func() bool {
		return kit.Count(f.T, f.pool, "select count(*) from effects where process = $1", name) > 0
	})
	return p
}

// through puts a proxy in front of a server, and returns the new URL.
func (f *queueFleet) through(address string) (*cutproxy.Proxy, string) {
	u, err := url.Parse(address)
	if err != nil {
		f.Fatal(err)
	}
	proxy := cutproxy.New(f.T, u.Host)
	u.Host = proxy.Addr()
	return proxy, u.String()
}

func (f *queueFleet) stop(p *kit.Process) {
	if err := p.End(syscall.SIGTERM); err != nil {
		f.Errorf("the process has ended with %v", err)
	}
}

func (f *queueFleet) handled() int { return kit.Count(f.T, f.pool, "select count(*) from effects") }

// wantExact lets the handlers be fast, and waits until each message has run once.
func (f *queueFleet) wantExact(within time.Duration) {
	f.Helper()
	f.setHandlerTime(0)
	kit.Eventually(f.T, within, "all messages are handled", func() bool { return f.handled() >= f.sent })
	if distinct := kit.Count(f.T, f.pool, "select count(distinct key) from effects"); distinct != f.sent || f.handled() != f.sent {
		f.Errorf("%d effects of %d messages, want %d", f.handled(), distinct, f.sent)
	}
}
