package sources_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/rabbitmq"
)

// What changes or breaks a whole server, on one that these tests have for
// themselves, one after the other.
func TestRabbitServer(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	own, server := servers.OwnRabbitMQ(t)
	faults := []struct {
		name  string
		fault func(t *testing.T, own *servers.Own, r *kit.RabbitLine) rabbitFault
		// Made now: a server that is killed right after it made a quorum queue may
		// have forgotten where the queue's data is (seen on 3.10).
		line *kit.RabbitLine
	}{
		{"frozen for a moment", frozenShortly, kit.NewRabbitLineOn(t, server, "quorum")},
		{"frozen", frozenForLong, kit.NewRabbitLineOn(t, server, "quorum")},
		{"down", crashed, kit.NewRabbitLineOn(t, server, "quorum")},
	}
	t.Run("ack timeout", func(t *testing.T) { //nolint:paralleltest // the next one changes the server, too
		// Channels that are opened now have it.
		own.Control(t, "eval", "application:set_env(rabbit, consumer_timeout, 5000).")
		// At the same time.
		for _, check := range []func(){rabbitSlowHandler(t, server, 0), rabbitSlowHandler(t, server, rabbitConsumerTimeout), rabbitDeepPrefetch(t, server)} {
			check()
		}
	})
	own.Control(t, "eval", "application:set_env(rabbit, consumer_timeout, 1800000).")
	t.Run("raised frame_max", func(t *testing.T) { rabbitLargeFrame(t, own, server) }) //nolint:paralleltest // the next one changes the server, too
	t.Run("alarm", func(t *testing.T) { rabbitAlarm(t, own, server) })                 //nolint:paralleltest // the next one changes the server, too
	for _, row := range faults {                                                       //nolint:paralleltest // the next one changes the server, too
		t.Run(row.name, func(t *testing.T) {
			r := row.line.In(t)
			survives(r, row.fault(t, own, r))
		})
	}
}

// A header that needs more than the default frame_max is handled, and so are the messages behind it.
func rabbitLargeFrame(t *testing.T, own *servers.Own, server *servers.RabbitMQServer) {
	const size = 200_000
	own.Control(t, "eval", "application:set_env(rabbit, frame_max, 1048576).")
	defer own.Control(t, "eval", "application:set_env(rabbit, frame_max, 131072).")
	r := kit.NewRabbitLineOn(t, server, "quorum")
	r.API(http.MethodPost, "exchanges/%2F/amq.default/publish", map[string]any{
		"routing_key": r.Queue, "payload": `{"id":"m-0"}`, "payload_encoding": "string",
		"properties": map[string]any{"headers": map[string]any{"large": strings.Repeat("x", size)}},
	}, nil)
	r.Publish(1, 10)
	c := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if value, _ := m.Headers.Get("large"); m.MessageKey == "m-0" && len(value) != size {
			t.Errorf("the header has %d bytes, want %d", len(value), size)
		}
		return kit.Effect(ctx, tx, m)
	}, nil, nil)
	kit.Eventually(t, time.Minute, "all are acked", func() bool { return c.Source.Stats().Acks == 11 })
	if st := c.Source.Stats(); st.Epochs != 1 {
		t.Errorf("%+v, want no reconnect", st)
	}
	c.Stop(t)
	kit.OnceEach(t, r.Pool, 11)
}

const rabbitConsumerTimeout = 5 * time.Second

// A handler that runs for longer than the broker waits for its ack: the message
// comes again, has one effect, and it is reported. It costs no attempt. Others are
// done meanwhile. It begins now; the returned function waits for the end.
func rabbitSlowHandler(t *testing.T, server *servers.RabbitMQServer, known time.Duration) (check func()) {
	t.Helper()
	r := kit.NewRabbitLineOn(t, server, "quorum")
	slow := make(chan struct{}, 1)
	slow <- struct{}{}
	c := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if err := kit.Effect(ctx, tx, m); err != nil {
			return err
		}
		if m.MessageKey != "m-0" {
			return nil
		}
		select {
		case <-slow:
			<-ctx.Done() // longer than the broker likes
			return ctx.Err()
		default:
			return nil
		}
	}, &inbox.Config{BatchSize: 1}, &rabbitmq.Config{AckTimeout: known})
	began := time.Now()
	r.Publish(0, 10)
	kit.Eventually(t, time.Minute, "the others are done", func() bool { return r.Effects() == 9 })
	if took := time.Since(began); took > rabbitConsumerTimeout {
		t.Errorf("the others were done after %v", took)
	}
	return func() { checkSlowHandler(r, c, began) }
}

func checkSlowHandler(r *kit.RabbitLine, c *kit.RabbitRun, began time.Time) {
	t := r.T
	t.Helper()
	kit.Eventually(t, time.Minute, "the slow one is done", func() bool { return r.Effects() == 10 })
	t.Logf("the slow one was done after %v", time.Since(began))
	if st := c.Source.Stats(); st.AckTimeouts != 1 || st.Epochs != 2 || st.Lost != 1 {
		t.Errorf("%+v, want one ack timeout", st)
	}
	if err := c.Source.Health(); err == nil || !says(err, "ack timeout") {
		t.Errorf("health: %v", err)
	}
	c.Stop(t)
	if len(c.Ends) != 2 || !c.Ends[0].AckTimeout || c.Ends[1].AckTimeout {
		t.Errorf("events %+v", c.Ends)
	}
	if !kit.Holds(c.Tail(), "level=ERROR", "consumer_timeout", "Config.AckTimeout") {
		t.Error("the log does not say what to do")
	}
	if n := c.Attempts(); n != 0 {
		t.Errorf("%d attempts have failed", n)
	}
	kit.OnceEach(t, r.Pool, 10)
	r.Empty()
}

// 200 messages are fetched, and what their handlers take together is far beyond
// what the broker waits for each of them: it never has to close the channel, and
// messages go back once, after which only as many are fetched as can be handled
// in time. It begins now; the returned function waits for the end.
func rabbitDeepPrefetch(t *testing.T, server *servers.RabbitMQServer) (check func()) {
	t.Helper()
	const messages, workers = 200, 4
	took := time.Duration(kit.Sized(200, 500)) * time.Millisecond
	r := kit.NewRabbitLineOn(t, server, "quorum")
	returned := make([]int, messages) // how often
	r.Publish(0, messages)
	began := time.Now()
	c := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if count, ok := m.Headers.Get("x-delivery-count"); ok {
			n, err := strconv.Atoi(string(count))
			id, err2 := strconv.Atoi(m.MessageKey[len("m-"):])
			if err != nil || err2 != nil {
				return errors.Join(err, err2)
			}
			returned[id] = n // each key is handled once
		}
		select {
		case <-time.After(took):
		case <-ctx.Done():
			return ctx.Err()
		}
		return kit.Effect(ctx, tx, m)
	}, &inbox.Config{Workers: workers, BatchSize: 1}, &rabbitmq.Config{AckTimeout: rabbitConsumerTimeout, Prefetch: messages})
	return func() { checkDeepPrefetch(r, c, began, returned) }
}

func checkDeepPrefetch(r *kit.RabbitLine, c *kit.RabbitRun, began time.Time, returned []int) {
	t, messages := r.T, len(returned)
	t.Helper()
	kit.Eventually(t, 2*time.Minute, "all are done", func() bool { return r.Effects() == messages })
	all := time.Since(began)
	st := c.Source.Stats()
	c.Stop(t)
	sum, highest := 0, 0
	for _, n := range returned {
		sum, highest = sum+n, max(highest, n)
	}
	t.Logf("%d messages in %v; they went back %d times, one of them %d times; %+v", messages, all, sum, highest, st)
	if all < 2*rabbitConsumerTimeout {
		t.Errorf("all were done after %v: this shows nothing", all)
	}
	if st.AckTimeouts != 0 || st.Epochs != 1 || st.Lost != 0 {
		t.Errorf("%+v, want no ack timeout, one channel, nothing lost", st)
	}
	// The source requeues no message twice. But it changes its prefetch by canceling its consumer, and a quorum queue then
	// counts a further delivery for the messages that were on their way.
	wentBack := len(slices.DeleteFunc(slices.Clone(returned), func(n int) bool { return n == 0 }))
	if st.Returned == 0 || st.Returned > int64(wentBack) || st.Prefetch >= messages {
		t.Errorf("the source requeued %d messages %d times, want once each; %d are fetched", wentBack, st.Returned, st.Prefetch)
	}
	if n := c.Count(inbox.FirstAttempt); n != messages || len(c.Outcomes) != messages || c.Attempts() != 0 {
		t.Errorf("%d first attempts among %d outcomes, %d failed attempts", n, len(c.Outcomes), c.Attempts())
	}
	kit.OnceEach(t, r.Pool, messages)
	r.Empty()
}

// A resource alarm: consuming goes on, publishing ends with an error at its
// deadline, both say so, and it is over when the broker says that it is.
func rabbitAlarm(t *testing.T, own *servers.Own, server *servers.RabbitMQServer) {
	const before = 20
	r := kit.NewRabbitLineOn(t, server, "quorum")
	published := &kit.RabbitEvents{}
	p, err := rabbitmq.OpenPublisher(t.Context(), []string{server.URL}, "", &rabbitmq.PublisherConfig{
		RoutingKey: r.Queue, Hooks: []rabbitmq.Hook{published}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := p.Close(context.WithoutCancel(t.Context())); err != nil {
			t.Error(err)
		}
	}()
	release := make(chan struct{})
	r.Publish(0, before)
	c := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		select {
		case <-release:
		case <-ctx.Done():
			return ctx.Err()
		}
		return kit.Effect(ctx, tx, m)
	}, nil, nil)
	message := func(n int) *broker.Message { return &broker.Message{Body: fmt.Appendf(nil, `{"id":"m-%d"}`, n)} }

	own.Control(t, "set_vm_memory_high_watermark", "0")
	kit.Eventually(t, time.Minute, "publishing fails", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		began := time.Now()
		err := p.Publish(ctx, message(before))
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("Publish returned after %v", took)
		}
		return err != nil && errors.Is(err, context.DeadlineExceeded) && says(err, "alarm")
	})
	if err := p.Health(); err == nil || !says(err, "alarm") {
		t.Errorf("health of the publisher: %v", err)
	}
	if e := noted(published, &published.Blocked); len(e) != 1 || !e[0].Blocked || e[0].Reason == "" {
		t.Errorf("events %+v", e)
	}
	close(release)
	kit.Eventually(t, time.Minute, "consuming goes on", func() bool { return c.Count(inbox.FirstAttempt) >= before })
	kit.Eventually(t, time.Minute, "acks go on", func() bool { return c.Source.Stats().Acks >= before })
	// The broker blocks those who publish, and tells nobody else.
	if err := c.Source.Health(); err != nil && !says(err, "alarm") {
		t.Errorf("health of the source: %v", err)
	}
	waits := make(chan error, 1)
	go func() { waits <- p.Publish(t.Context(), message(before+1)) }()

	own.Control(t, "set_vm_memory_high_watermark", "absolute", "1GB")
	if err := <-waits; err != nil {
		t.Errorf("a publish that waited: %v", err)
	}
	kit.Eventually(t, time.Minute, "all is healthy", func() bool { return p.Health() == nil && c.Source.Health() == nil })
	// The first one was not confirmed: it may have been sent or not.
	if err := p.Publish(t.Context(), message(before)); err != nil {
		t.Error(err)
	}
	if e := noted(published, &published.Blocked); len(e) != 2 || e[1].Blocked {
		t.Errorf("events %+v", e)
	}
	// So a duplicate may be on its way, which a stop would return to the queue. It arrives before this message.
	if err := p.Publish(t.Context(), message(before+2)); err != nil {
		t.Error(err)
	}
	kit.Eventually(t, time.Minute, "all are done", func() bool { return r.Effects() == before+3 })
	kit.Eventually(t, time.Minute, "all are acked", func() bool { st := c.Source.Stats(); return st.Waiting+st.InFlight == 0 })
	c.Stop(t)
	kit.OnceEach(t, r.Pool, before+3)
	r.Empty()
}

// frozenShortly freezes the server for less than its clients are patient.
func frozenShortly(t *testing.T, own *servers.Own, _ *kit.RabbitLine) rabbitFault {
	return rabbitFault{spared: true, strike: func(*kit.RabbitRun) {
		own.Freeze(t)
		<-time.After(4 * time.Second) // This is how long the fault lasts.
		own.Thaw(t)
	}}
}

// frozenForLong freezes it until the consumer has noticed it and could not connect
// again.
func frozenForLong(t *testing.T, own *servers.Own, r *kit.RabbitLine) rabbitFault {
	cfg := rabbitmq.Config{Heartbeat: 2 * time.Second, DialTimeout: 2 * time.Second}
	if testenv.Soak() {
		cfg = rabbitmq.Config{}
	}
	return rabbitFault{cfg: cfg, strike: func(c *kit.RabbitRun) {
		stopped := startBeside(r)
		own.Freeze(t)
		frozen := time.Now()
		kit.Eventually(t, time.Minute, "it is noticed", func() bool { return c.Source.Health() != nil })
		t.Logf("noticed after %v", time.Since(frozen))
		stopped()
		kit.Eventually(t, time.Minute, "connecting fails, too", func() bool { return len(noted(&c.RabbitEvents, &c.Failures)) > 2 })
		own.Thaw(t)
	}}
}

// crashed kills the server and starts it again after a while.
func crashed(t *testing.T, own *servers.Own, _ *kit.RabbitLine) rabbitFault {
	return rabbitFault{strike: func(c *kit.RabbitRun) {
		own.Crash(t)
		crashed := time.Now()
		kit.Eventually(t, time.Minute, "it is noticed", func() bool { return c.Source.Health() != nil })
		dials := len(noted(&c.RabbitEvents, &c.Failures))
		length := time.Duration(kit.Sized(10, 30)) * time.Second
		<-time.After(time.Until(crashed.Add(length))) // This is how long the fault lasts.
		dials = len(noted(&c.RabbitEvents, &c.Failures)) - dials
		t.Logf("%d attempts to connect in %v", dials, length)
		if dials == 0 || dials > 5+int(length.Seconds()) {
			t.Errorf("%d attempts to connect in %v", dials, length)
		}
		own.Start(t)
	}}
}

// startBeside starts another consumer; the returned function stops it, in time even when
// the broker does not answer.
func startBeside(r *kit.RabbitLine) (stopped func()) {
	r.Helper()
	const limit = 3 * time.Second
	c := r.Start(kit.Effect, &inbox.Config{AckTimeout: limit}, nil)
	return func() {
		r.Helper()
		began := time.Now()
		c.Stop(r.T)
		if took := time.Since(began); took > limit+5*time.Second {
			r.Errorf("the stop of another consumer took %v", took)
		}
	}
}
