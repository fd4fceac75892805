package sources_test

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/rabbitmq"
)

// A message that always fails precedes 100 good ones. It is retried with backoff and becomes a
// dead letter. The others do not wait for it, and the broker delivers each of them once.
func TestRabbitPoison(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		kind  string
		batch int
	}{{"classic", 50}, {"quorum", 50}, {"quorum", 1}} {
		t.Run(row.kind+"/batch="+strconv.Itoa(row.batch), func(t *testing.T) {
			t.Parallel()
			const good, attempts, backoff = 100, 4, 300 * time.Millisecond
			r := kit.NewRabbitLine(t, row.kind)
			var mu sync.Mutex
			var runs []time.Time // of the one that fails
			r.PublishBodies(`{"id":"bad"}`)
			r.Publish(0, good)
			goodDone := make(chan struct{})
			c := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
				if err := kit.Effect(ctx, tx, m); err != nil {
					return err
				}
				if m.MessageKey != "bad" {
					return nil
				}
				// The good ones must not need the bad one to be dead first. This attempt runs alone. The last one
				// comes from the parked table, so it could share a batch with the messages that it waits for.
				if m.Attempt == attempts-1 {
					select {
					case <-goodDone:
					case <-ctx.Done():
						t.Error("the good messages wait for the bad one")
					}
				}
				mu.Lock()
				defer mu.Unlock()
				runs = append(runs, time.Now())
				if m.Attempt != len(runs) {
					t.Errorf("run %d is attempt %d", len(runs), m.Attempt)
				}
				return errors.New("always")
			}, &inbox.Config{BatchSize: row.batch, Retry: inbox.Retry{MaxAttempts: attempts, Backoff: backoff}}, nil)
			kit.Eventually(t, time.Minute, "the good ones are done", func() bool { return r.Effects() == good })
			close(goodDone)
			kit.Eventually(t, time.Minute, "the bad one is dead", func() bool { return c.Count(inbox.Dead) == 1 })
			counts := r.SettledCounts(good + 1).Stats
			c.Stop(t)
			if len(runs) != attempts || c.Attempts() != attempts-1 {
				t.Fatalf("%d runs, %d retries; want %d attempts", len(runs), c.Attempts(), attempts)
			}
			for i, most := 1, backoff; i < len(runs); i, most = i+1, most*2 {
				least := c.Delay(i - 1)
				if least <= 0 || least > most {
					t.Errorf("attempt %d was to come after %v, want a random part of %v", i+1, least, most)
				}
				if pause := runs[i].Sub(runs[i-1]); pause < least {
					t.Errorf("attempt %d came %v after the one before, want at least %v", i+1, pause, least)
				}
			}
			for query, want := range map[string]int{
				"select count(*) from effects":                                good,
				"select count(distinct key) from effects":                     good,
				"select count(*) from inbox where status = 'done'":            good,
				"select count(*) from inbox_parked":                           1,
				"select attempts from inbox_parked where message_key = 'bad'": attempts,
				"select count(*) from inbox_parked where error ~ 'always' and state = 'dead' and reason = 'attempts exhausted'": 1,
			} {
				if got := kit.Count(t, r.Pool, query); got != want {
					t.Errorf("%s = %d, want %d", query, got, want)
				}
			}
			if counts.Deliver != good+1 || counts.Redeliver != 0 || counts.Ack != good+1 {
				t.Errorf("the broker counts %+v, want each message delivered once", counts)
			}
			r.Empty()
		})
	}
}

// The database is down for longer than the ack timeout, and the queue drops a message that is
// requeued four times. No message is lost, whether the consumer holds the messages or has to
// requeue them.
func TestRabbitDeliveryLimitOutlastsOutage(t *testing.T) { //nolint:paralleltest // A stall of two seconds, as beside TestChaos, causes further requeues.
	testenv.FullOnly(t)
	own := servers.OwnPostgres(t)
	server := servers.RabbitMQ(t)
	const messages, limit = 50, 3
	const held = 8 // two for each worker
	length := time.Duration(kit.Sized(15, 120)) * time.Second
	rows := []struct {
		name     string
		timeout  time.Duration
		requeues int
		line     *kit.RabbitLine
		run      *kit.RabbitRun
	}{{name: "kept", timeout: 0}, {name: "given back", timeout: 4 * time.Second, requeues: 1}}
	for i := range rows {
		row := &rows[i]
		row.line = kit.NewRabbitLineTo(t, newDatabase(t, own.Address, row.name), server, "quorum", amqp.Table{"x-delivery-limit": limit})
		row.run = row.line.Start(kit.Effect, nil, &rabbitmq.Config{AckTimeout: row.timeout})
		row.line.Publish(0, 1)
		kit.Eventually(t, time.Minute, "the first one is done", func() bool { return row.run.Count(inbox.FirstAttempt) == 1 })
	}
	own.Crash(t)
	down := time.Now()
	for _, row := range rows {
		row.line.Publish(1, messages)
	}
	<-time.After(time.Until(down.Add(length))) // This is how long the database is down.
	for _, row := range rows {
		kit.Eventually(t, 20*time.Second, row.name+": the broker has all messages", hasMessages(row.line, messages))
		if n := row.line.Counts(); n.Stats.Ack != 1 || n.Stats.Redeliver > row.requeues*held {
			t.Errorf("%s: the broker counts %+v, want none acked", row.name, n)
		}
		if st := row.run.Source.Stats(); st.Paused != (row.requeues > 0) || st.Epochs != 1 || st.AckTimeouts != 0 {
			t.Errorf("%s: %+v", row.name, st)
		}
	}
	own.Start(t)
	for _, row := range rows {
		kit.Eventually(t, time.Minute, row.name+": all are done", func() bool { return row.run.Count(inbox.FirstAttempt) == messages+1 })
		n := row.line.SettledCounts(messages + 1)
		row.run.Stop(t)
		kit.OnceEach(t, row.line.Pool, messages+1)
		if n := row.run.Attempts(); n != 0 {
			t.Errorf("%s: %d attempts have failed", row.name, n)
		}
		t.Logf("%s: the broker counts %+v; %+v", row.name, n.Stats, row.run.Source.Stats())
		if again := n.Stats.Redeliver; again != row.requeues*held {
			t.Errorf("%s: %d messages came again, want %d", row.name, again, row.requeues*held)
		}
		row.line.Empty()
	}
}

// newDatabase makes one on a server, and returns its address.
func newDatabase(t *testing.T, server, name string) string {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), server)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), "create database "+pgx.Identifier{name}.Sanitize()); err != nil {
		t.Fatal(err)
	}
	u, err := url.Parse(server)
	if err != nil {
		t.Fatal(err)
	}
	u.Path = "/" + name
	return u.String()
}

// Each process fetches many times what its handlers finish in half of the ack timeout, and the queue drops a
// message at its sixth requeue.
func TestRabbitDeliveryLimitOutlastsSlowHandlers(t *testing.T) { //nolint:paralleltest // A stall of a second, as beside TestChaos, causes further requeues.
	testenv.FullOnly(t)
	const processes, messages = 3, 400
	r := kit.NewRabbitLineTo(t, servers.Postgres(t), servers.RabbitMQ(t), "quorum", amqp.Table{"x-delivery-limit": 5})
	var slow atomic.Bool
	slow.Store(true)
	var runs []*kit.RabbitRun
	for range processes {
		runs = append(runs, r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
			if slow.Load() {
				<-time.After(250 * time.Millisecond) // the handler's work
			}
			return kit.Effect(ctx, tx, m)
		}, &inbox.Config{Workers: 2}, &rabbitmq.Config{AckTimeout: 2 * time.Second}))
	}
	r.Publish(0, messages)
	kit.Eventually(t, time.Minute, "half are done", func() bool { return r.Effects() >= messages/2 })
	returned := int64(0)
	for _, run := range runs {
		returned += run.Source.Stats().Returned
	}
	if returned == 0 || returned > messages*5/2 {
		t.Errorf("%d requeues of %d messages, want one or two for most of them", returned, messages)
	}

	slow.Store(false)
	kit.Eventually(t, time.Minute, "all are done", func() bool { return r.Effects() == messages })
	sent := messages
	kit.Eventually(t, time.Minute, "all fetch their whole prefetch again", func() bool {
		if !slices.ContainsFunc(runs, func(run *kit.RabbitRun) bool { return run.Source.Stats().Prefetch < 200 }) {
			return true
		}
		if r.Effects() == sent {
			r.Publish(sent, 100)
			sent += 100
		}
		return false
	})
	kit.Eventually(t, time.Minute, "the rest is done", func() bool { return r.Effects() == sent })
	for _, run := range runs {
		run.Stop(t)
	}
	kit.OnceEach(t, r.Pool, sent)
}
