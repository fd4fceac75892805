package moving_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
	after "github.com/ackafter/ackafter/recipes/moving/after"
	before "github.com/ackafter/ackafter/recipes/moving/before"
)

// release is what a child process runs.
type release string

const (
	oldRelease   release = "old"
	newRelease   release = "new"
	onlyParked   release = "parked"  // the new release, without its source
	withoutTable release = "notable" // the new release, without the INSERT into handled_events and on package kafka
)

const releaseVariable = "MOVING_RELEASE"

func TestMain(m *testing.M) {
	if r := os.Getenv(releaseVariable); r != "" {
		if err := serve(release(r), os.Args[1], strings.Split(os.Args[2], ","), os.Args[3]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1) //nolint:forbidigo // This is the main function of the child.
		}
		return
	}
	testenv.SetParallel(6)
	m.Run()
}

// serve runs a release until its standard input ends. The group has the name of the topic.
func serve(r release, url string, brokers []string, topic string) error {
	slog.SetLogLoggerLevel(slog.LevelWarn)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() { // It ends with the process.
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	accounts := &after.Accounts{Pool: pool, Evict: noCache}
	switch r {
	case oldRelease:
		err := before.Run(ctx, &before.Accounts{Pool: pool, Evict: noCache}, brokers, topic, []string{topic}, clientConfig())
		if errors.Is(err, context.Canceled) {
			return nil
		}
		return err
	case newRelease:
		return after.Run(ctx, accounts, brokers, topic, []string{topic}, clientConfig())
	case onlyParked:
		consumer, err := after.NewConsumer(accounts)
		if err != nil {
			return err
		}
		return consumer.RunParked(ctx)
	default:
		return runWithoutTable(ctx, accounts, brokers, topic)
	}
}

func runWithoutTable(ctx context.Context, accounts *after.Accounts, brokers []string, topic string) error {
	store, err := inboxpgx.New(accounts.Pool)
	if err != nil {
		return err
	}
	handler := inbox.JSON(func(ctx context.Context, tx pgx.Tx, _ *inbox.Message, d after.Deposit) error {
		return accounts.Deposit(after.WithTx(ctx, tx), d)
	})
	consumer, err := inbox.New(store, "wallet", keyfunc.JSON("id"), handler, nil)
	if err != nil {
		return err
	}
	source, err := kafka.Open(ctx, brokers, topic, []string{topic}, nil)
	if err != nil {
		return err
	}
	return consumer.Run(ctx, source)
}

func noCache(context.Context, string) error { return nil }

// clientConfig makes a group notice changes as soon as a broker allows.
func clientConfig() *sarama.Config {
	c := sarama.NewConfig()
	c.Consumer.Offsets.Initial = sarama.OffsetOldest
	c.Consumer.Offsets.AutoCommit.Interval = 300 * time.Millisecond
	c.Consumer.Group.Session.Timeout = 6 * time.Second
	c.Consumer.Group.Heartbeat.Interval = 200 * time.Millisecond
	c.Consumer.MaxWaitTime = 100 * time.Millisecond
	c.Producer.Partitioner = sarama.NewManualPartitioner
	c.Producer.Return.Successes = true
	return c
}

// process is an instance of the service.
type process struct {
	name    string // its application_name
	command *exec.Cmd
	input   io.Closer
}

func (d *deployment) start(r release) *process {
	d.t.Helper()
	d.started++
	name := fmt.Sprintf("%s-%d-%s", r, d.started, d.topic)
	ctx, cancel := context.WithTimeout(d.t.Context(), 5*time.Minute)
	command := exec.CommandContext(ctx, os.Args[0], d.url+"&application_name="+name, strings.Join(d.brokers, ","), d.topic)
	command.Env = append(os.Environ(), releaseVariable+"="+string(r))
	var output bytes.Buffer
	command.Stderr = &output
	d.t.Cleanup(func() {
		cancel()
		_ = command.Wait() // It fails if the test has already waited.
		if d.t.Failed() {
			d.t.Logf("%s:\n%s", name, &output)
		}
	})
	input, err := command.StdinPipe()
	must(d.t, err)
	must(d.t, command.Start())
	return &process{name: name, command: command, input: input}
}

func (d *deployment) stop(p *process) {
	d.t.Helper()
	must(d.t, p.input.Close())
	must(d.t, p.command.Wait())
}

// killInTransaction sends SIGKILL when p has written a key and a ledger row, but not the balance.
func (d *deployment) killInTransaction(p *process) {
	d.t.Helper()
	d.drain()
	must(d.t, pgx.BeginFunc(d.t.Context(), d.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(d.t.Context(), "select from accounts for no key update"); err != nil {
			return err
		}
		for partition := range partitions { // Without duplicates, which another process could win.
			d.send(d.record(fmt.Sprint(p.name, partition), "a0", partition))
		}
		d.trafficUntil(p.name+" waits for an account", func() bool {
			return d.count(`select count(*) from pg_stat_activity
				where application_name = $1 and wait_event_type = 'Lock' and query like 'update accounts%'`, p.name) > 0
		})
		err := p.command.Process.Kill()
		_ = p.command.Wait() // It reports the signal.
		return err
	}))
}
