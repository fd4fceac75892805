package kafkashare

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

const (
	envService = "ACKAFTER_TEST_SHARE_SERVICE"
	// lockDuration is the least that brokers allow by default.
	lockDuration = 15 * time.Second
)

// setup is what a process is told. The topic's name is also the group's.
type setup struct {
	Brokers         []string
	Topic, Database string
}

type event struct {
	ID   int
	Work time.Duration
}

// runService is the main function of a process. It notes each delivery, and its handler reports an outage while the
// table outage has a row.
func runService(encoded string) error {
	var s setup
	if err := json.Unmarshal([]byte(encoded), &s); err != nil {
		return err
	}
	slog.SetLogLoggerLevel(slog.LevelWarn)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config, err := pgxpool.ParseConfig(s.Database)
	if err != nil {
		return err
	}
	config.MaxConns = 8
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	noteDelivery := func(m *broker.Message) (bool, error) {
		_, err := pool.Exec(context.WithoutCancel(ctx), "insert into deliveries values ($1, $2)", m.ID, os.Getpid())
		return true, err
	}
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("ID"), inbox.JSON(handle), &inbox.Config{
		Filter: noteDelivery, Parking: inbox.Parking{Hold: time.Millisecond},
	})
	if err != nil {
		return err
	}
	return consumer.Run(ctx, broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
		return Receive(ctx, feed, s.Topic, []string{s.Topic}, kgo.SeedBrokers(s.Brokers...))
	}, nil))
}

func handle(ctx context.Context, tx pgx.Tx, _ *inbox.Message, e event) error {
	inserted, err := tx.Exec(ctx, "insert into effects select $1, $2 where not exists (select from outage)", e.ID, os.Getpid())
	if err != nil {
		return err
	}
	if inserted.RowsAffected() == 0 {
		return inbox.Outage(errors.New("the payment provider is down"))
	}
	retry.Sleep(ctx, e.Work)
	return ctx.Err()
}

// rig is a topic of one partition, its share group, and a database.
type rig struct {
	*testing.T
	setup
	client *kgo.Client
	pool   *pgxpool.Pool
	sent   int
}

func newRig(t *testing.T) *rig {
	t.Helper()
	testenv.FullOnly(t)
	db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	r := &rig{T: t, pool: db.Pool(t, nil)}
	r.setup = setup{Brokers: strings.Split(testenv.Server(t, "ACKAFTER_TEST_KAFKA"), ","), Topic: "share-" + rand.Text(), Database: db.Address(t)}
	r.exec("create table effects (id int, pid int); create table deliveries (id text, pid int); create table outage (down bool)")
	kafkatest.CreateTopic(t, r.Brokers, r.Topic, 1, nil)
	var err error
	r.client, err = kgo.NewClient(kgo.SeedBrokers(r.Brokers...), kgo.DefaultProduceTopic(r.Topic))
	feedtest.Must(t, err)
	t.Cleanup(r.client.Close)
	r.configure("share.auto.offset.reset", "earliest")
	r.configure("share.delivery.count.limit", "10")
	r.configure("share.record.lock.duration.ms", fmt.Sprint(lockDuration.Milliseconds()))
	return r
}

// configure changes a setting of the group.
func (r *rig) configure(name, value string) {
	r.Helper()
	configureGroup(r, r.client, r.Topic, name, value)
}

func configureGroup(tb testing.TB, client *kgo.Client, group, name, value string) {
	tb.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}
	res, err := req.RequestWith(tb.Context(), client)
	feedtest.Must(tb, err)
	feedtest.Must(tb, kerr.ErrorForCode(res.Resources[0].ErrorCode))
}

func (r *rig) exec(statements string) {
	r.Helper()
	_, err := r.pool.Exec(r.Context(), statements)
	feedtest.Must(r, err)
}

func (r *rig) count(query string, args ...any) (n int) {
	r.Helper()
	feedtest.Must(r, r.pool.QueryRow(r.Context(), query, args...).Scan(&n))
	return n
}

// send produces n events whose handler takes work.
func (r *rig) send(n int, work time.Duration) {
	r.Helper()
	var records []*kgo.Record
	for range n {
		body, err := json.Marshal(event{ID: r.sent, Work: work})
		feedtest.Must(r, err)
		records = append(records, kgo.SliceRecord(body))
		r.sent++
	}
	feedtest.Must(r, r.client.ProduceSync(r.Context(), records...).FirstErr())
}

// start starts a process, which is killed when the test ends.
func (r *rig) start() *exec.Cmd {
	r.Helper()
	self, err := os.Executable()
	feedtest.Must(r, err)
	encoded, err := json.Marshal(r.setup)
	feedtest.Must(r, err)
	process := exec.CommandContext(r.Context(), self)
	process.Env = append(os.Environ(), envService+"="+string(encoded))
	process.Stderr = r.Output()
	feedtest.Must(r, process.Start())
	r.Cleanup(func() { _ = process.Wait() }) // It was killed, or the test has waited for it.
	return process
}

// stop ends a process gracefully.
func (r *rig) stop(process *exec.Cmd) {
	r.Helper()
	feedtest.Must(r, process.Process.Signal(syscall.SIGTERM))
	feedtest.Must(r, process.Wait())
}

// awaitRows waits until a process has written n rows to a table.
func (r *rig) awaitRows(process *exec.Cmd, table string, n int) {
	r.Helper()
	feedtest.Until(r.T, "the process has rows in "+table, func() bool {
		return r.count("select count(*) from "+table+" where pid = $1", process.Process.Pid) >= n
	})
}

func (r *rig) requireOneEffectEach() {
	r.Helper()
	feedtest.Until(r.T, "each event has an effect", func() bool { return r.count("select count(distinct id) from effects") == r.sent })
	if n := r.count("select count(*) from effects"); n != r.sent {
		r.Errorf("%d events have %d effects", r.sent, n)
	}
}
