package sources_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/rabbitmq"
)

// neverEnds is a handler that runs until the stop.
func neverEnds(ctx context.Context, _ pgx.Tx, _ *inbox.Message) error {
	<-ctx.Done()
	return ctx.Err()
}

// The prefetch count adapts only where the user has set no limit, and where canceling a consumer is known to be harmless.
func TestRabbitPrefetchAdaptsOnlyWhereItMay(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	const single = "x-single-active-consumer"
	common := amqp.Table{"x-dead-letter-exchange": "dead", "x-dead-letter-routing-key": "7", "x-max-length": 5000, "x-overflow": "reject-publish"}
	singleAmongOthers := amqp.Table{single: true, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead", "x-expires": 600_000}
	for name, tt := range map[string]struct {
		arguments             amqp.Table
		source                rabbitmq.Config
		maxInFlight           int
		readOnly, autoDeleted bool
		want                  int
	}{
		"defaults":                    {want: 8},
		"other arguments":             {arguments: common, want: 8},
		"Prefetch":                    {source: rabbitmq.Config{Prefetch: 200}, want: 200},
		"MaxInFlight":                 {maxInFlight: 1000, want: 200},
		"lanes":                       {source: rabbitmq.Config{Lanes: rabbitmq.LaneByRoutingKey}, want: 200},
		"single active":               {arguments: amqp.Table{single: true}, want: 200},
		"single active among others":  {arguments: singleAmongOthers, want: 200},
		"auto-delete":                 {autoDeleted: true, want: 200},
		"no permission for the check": {readOnly: true, want: 200},
	} {
		for _, kind := range []string{"classic", "quorum"} {
			if tt.autoDeleted && kind == "quorum" {
				continue
			}
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				if kind == "classic" && !tt.autoDeleted {
					testenv.FullOnly(t)
				}
				r := kit.NewRabbitLineTo(t, servers.Postgres(t), servers.RabbitMQ(t), kind, tt.arguments)
				if tt.autoDeleted {
					r.Queue += "-auto"
					if _, err := r.Ch.QueueDeclare(r.Queue, true, true, false, false, nil); err != nil {
						t.Fatal(err)
					}
				}
				if tt.readOnly {
					user, address := newLogin(r)
					r.API(http.MethodPut, "permissions/%2F/"+user, map[string]string{"configure": "", "write": "", "read": ".*"}, nil)
					r.Server = &servers.RabbitMQServer{URL: address, Management: r.Server.Management}
					defer func() { r.Server = servers.RabbitMQ(t) }()
				}
				source := tt.source
				run := r.Start(neverEnds, &inbox.Config{MaxInFlight: tt.maxInFlight, ShutdownTimeout: -1}, &source)
				defer run.Stop(t)
				r.Publish(0, 250)
				kit.Eventually(t, time.Minute, fmt.Sprint("the source holds ", tt.want), func() bool {
					st := run.Source.Stats()
					return st.Waiting+st.InFlight == tt.want && st.Prefetch == tt.want
				})
			})
		}
	}
}

// The count grows for fast handlers. When they turn slow, the source returns what other processes could run.
func TestRabbitPrefetchFollowsTheHandlers(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := kit.NewRabbitLine(t, "quorum")
	var slow atomic.Bool
	run := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if slow.Load() {
			retry.Sleep(ctx, time.Second)
		}
		_, err := tx.Exec(ctx, "insert into effects values ($1)", m.MessageKey)
		return err
	}, nil, nil)
	defer run.Stop(t)
	sent := 0
	kit.Eventually(t, time.Minute, "the count grows", func() bool {
		if sent-r.Effects() < 200 {
			r.Publish(sent, 200)
			sent += 200
		}
		return run.Source.Stats().Prefetch >= 100
	})
	kit.Eventually(t, time.Minute, "the fast messages are handled", func() bool { return r.Effects() == sent })
	if testenv.Full() { // The consumer then forgets that it was fast.
		<-time.After(5 * time.Second)
		slow.Store(true)
		r.Publish(sent, 300)
		sent += 300
		kit.Eventually(t, 30*time.Second, "the source returns its surplus", func() bool {
			st := run.Source.Stats()
			return st.Returned > 0 && st.Waiting+st.InFlight <= kit.HeldAtMost
		})
		slow.Store(false)
	}
	kit.Eventually(t, time.Minute, "all messages are handled", func() bool { return r.Effects() == sent })
	r.Empty()
}

// Messages that wait for a retry in the process take no room from the others.
func TestRabbitPrefetchGrowsAroundBlockedMessages(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := kit.NewRabbitLine(t, "classic")
	r.Publish(100, 60)
	r.Publish(0, 20)
	run := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if len(m.MessageKey) == len("m-100") {
			return inbox.Postpone(context.DeadlineExceeded, 10*time.Minute)
		}
		_, err := tx.Exec(ctx, "insert into effects values ($1)", m.MessageKey)
		return err
	}, &inbox.Config{Parking: inbox.Parking{Hold: time.Hour}}, nil)
	defer run.Stop(t)
	kit.Eventually(t, time.Minute, "the good messages are handled", func() bool { return r.Effects() == 20 })
}

func TestRabbitLargeMessagesAndTheMemoryLimit(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	const size, limit, messages = 64 << 10, 2 << 20, 400
	for name, prefetch := range map[string]int{"adapts": 0, "fixed": 200} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := kit.NewRabbitLine(t, "classic")
			for i := range messages {
				r.PublishBodies(fmt.Sprintf(`{"id":"m-%d","text":%q}`, i, strings.Repeat("x", size)))
			}
			var handled atomic.Int64
			consumer := r.Consumer(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
				if handled.Add(1) > messages/4 { // The count has grown as far as it will.
					return neverEnds(ctx, tx, m)
				}
				return nil
			}, &inbox.Config{MaxInFlightBytes: limit, ShutdownTimeout: -1})
			ctx, cancel := context.WithCancel(t.Context())
			run := kit.BackgroundRun[*rabbitmq.Source]{Source: r.Open(&rabbitmq.Config{Prefetch: prefetch}), Cancel: cancel, Done: make(chan error, 1)}
			go func() { run.Done <- consumer.Run(ctx, run.Source) }()
			defer run.Stop(t)
			kit.Eventually(t, time.Minute, "Health counts all that the source holds", func() bool {
				st := run.Source.Stats()
				held := st.Waiting + st.InFlight
				return handled.Load() >= messages/4+4 && held >= prefetch && consumer.Health().InFlightBytes >= int64(held*size)
			})
			h := consumer.Health()
			warns := slices.ContainsFunc(h.Warnings(), func(w string) bool { return strings.Contains(w, "Prefetch") })
			if isOver := h.InFlightBytes > limit*5/4; warns != (prefetch > 0) || isOver != warns {
				t.Errorf("the process holds %d bytes, and warns of %q", h.InFlightBytes, h.Warnings())
			}
		})
	}
}

// The queue drops a message at its first requeue, so the count must grow without one.
func TestRabbitPrefetchGrowsWithoutRedeliveries(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	const messages = 1000
	r := kit.NewRabbitLineTo(t, servers.Postgres(t), servers.RabbitMQ(t), "quorum", amqp.Table{"x-delivery-limit": int64(0)})
	r.Publish(0, messages)
	run := r.Start(kit.Effect, nil, nil)
	defer run.Stop(t)
	kit.Eventually(t, time.Minute, "all messages are handled", func() bool { return r.Effects() == messages })
	if st := run.Source.Stats(); st.Prefetch <= kit.HeldAtMost {
		t.Errorf("the count has stayed at %d", st.Prefetch)
	}
}
