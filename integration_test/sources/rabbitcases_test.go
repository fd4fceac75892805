package sources_test

import (
	"context"
	"errors"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/rabbitmq"
)

var rabbitKinds = []string{"classic", "quorum"}

// A user's own loop acks a delivery twice. Only the first ack reaches the broker, and other
// deliveries are unaffected.
func TestRabbitDoubleAck(t *testing.T) {
	t.Parallel()
	r := kit.NewRabbitLine(t, "quorum")
	events := &kit.RabbitEvents{}
	s := r.Open(&rabbitmq.Config{Hooks: []rabbitmq.Hook{events}})
	c := r.Consumer(kit.Effect, nil)
	r.Publish(0, 3)
	for i, d := range kit.Receive(t, s, 3) {
		if _, err := c.Process(t.Context(), d.Message); err != nil {
			t.Fatal(err)
		}
		if err := d.Ack(t.Context()); err != nil {
			t.Errorf("ack of number %d: %v", i, err)
		}
		if err := d.Ack(t.Context()); !errors.Is(err, broker.ErrSettled) {
			t.Errorf("second ack of number %d: %v, want %v", i, err, broker.ErrSettled)
		}
	}
	kit.Eventually(t, time.Minute, "three acks are sent", func() bool { return s.Stats().Acks == 3 })
	// The broker would have closed the channel by the time that it answers to this.
	r.Publish(3, 1)
	for _, d := range kit.Receive(t, s, 1) {
		if _, err := c.Process(t.Context(), d.Message); err != nil {
			t.Fatal(err)
		}
		if err := d.Ack(t.Context()); err != nil {
			t.Error(err)
		}
	}
	if st := s.Stats(); st.Epochs != 1 || st.Lost != 0 || len(noted(events, &events.Ends)) != 0 {
		t.Errorf("the channel has ended: %+v", st)
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
	kit.OnceEach(t, r.Pool, 4)
	r.Empty()
}

// The broker receives an ack twice and closes the channel. The source reopens it within 5 s on
// the same connection, and the other messages have one effect each.
func TestRabbitDoubleAckOnTheWire(t *testing.T) {
	t.Parallel()
	for _, kind := range rabbitKinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			r := kit.NewRabbitLine(t, kind)
			wire := &stutter{}
			r.Publish(0, 3)
			var held, runs atomic.Int64
			c := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
				runs.Add(1)
				if m.MessageKey != "m-0" {
					if held.Add(1) <= 2 {
						<-ctx.Done() // until the channel is gone
						return ctx.Err()
					}
				} else {
					// Not before the others are out.
					eventuallyIn(ctx, func() bool { return held.Load() == 2 })
				}
				return kit.Effect(ctx, tx, m)
			}, &inbox.Config{BatchSize: 1}, &rabbitmq.Config{Dial: wire.dial})
			wire.on.Store(true)
			kit.Eventually(t, time.Minute, "the channel has ended", func() bool { return len(noted(&c.RabbitEvents, &c.Ends)) == 1 })
			gone := time.Now()
			kit.Eventually(t, time.Minute, "the others are done", func() bool { return c.Count(inbox.FirstAttempt) == 3 })
			c.Stop(t)
			consuming := noted(&c.RabbitEvents, &c.Consuming)
			if took := consuming[1].Sub(gone); took > 5*time.Second {
				t.Errorf("the channel was open again after %v", took)
			}
			if e := c.Ends[0]; e.Lost != 2 || !says(e.Err, "unknown delivery tag") {
				t.Errorf("ended %+v, want two that are lost by a double ack", e)
			}
			if n := wire.dials.Load(); n != 2 {
				t.Errorf("%d connections, want the source's and that of the check for auto-delete", n)
			}
			kit.OnceEach(t, r.Pool, 3)
			if n := c.Attempts(); n != 0 || runs.Load() != 5 {
				t.Errorf("%d attempts have failed in %d runs, want 0 in 5", n, runs.Load())
			}
			r.Empty()
		})
	}
}

// eventuallyIn polls until ok or the end of ctx.
func eventuallyIn(ctx context.Context, ok func() bool) {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// stutter is a network on which the first ack that is sent while it is on arrives
// twice.
type stutter struct {
	on    atomic.Bool
	dials atomic.Int64
}

func (s *stutter) dial(ctx context.Context, network, address string) (net.Conn, error) {
	s.dials.Add(1)
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &stutterConn{Conn: conn, stutter: s}, nil
}

type stutterConn struct {
	net.Conn
	*stutter
}

// Write implements net.Conn. The client writes frame by frame: the type (1: a
// method), the channel (2 bytes), the size (4), the class (2), the method (2).
func (c *stutterConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil || len(b) < 11 || b[0] != 1 || b[8] != 60 || b[10] != 80 || !c.on.CompareAndSwap(true, false) {
		return n, err
	}
	if _, err := c.Conn.Write(b); err != nil {
		return n, err
	}
	return n, nil
}

// Run acks late, after a reconnect. When the connection is cut, m1 is acked and m2 and m3 are
// in progress.
func TestRabbitLateAck(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name string
		// old is what the handler of m2 does that was running at the cut, after its
		// effect; again is closed when m2 has come again.
		old func(ctx context.Context, again <-chan struct{}) error
	}{
		// It reports success, but is rolled back: its SQL may have caught the cancellation.
		{"finishes", func(ctx context.Context, _ <-chan struct{}) error { <-ctx.Done(); return nil }},
		{"obeys", func(ctx context.Context, _ <-chan struct{}) error { <-ctx.Done(); return ctx.Err() }},
		// It is left behind, and its transaction is gone when it comes to its end.
		{"stays", func(_ context.Context, again <-chan struct{}) error { <-again; return nil }},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			r := kit.NewRabbitLine(t, "quorum")
			proxy, host := proxyRabbit(r)
			var mu sync.Mutex
			started := map[string]int{}
			again := make(chan struct{})
			atCut := make(chan string, 2)
			r.Publish(1, 3)
			c := r.Start(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
				mu.Lock()
				started[m.MessageKey]++
				first := started[m.MessageKey] == 1
				mu.Unlock()
				switch {
				case m.MessageKey == "m-1" || !first:
					if m.MessageKey == "m-2" {
						close(again)
					}
					return kit.Effect(ctx, tx, m)
				case m.MessageKey == "m-3":
					atCut <- m.MessageKey
					<-ctx.Done()
					return ctx.Err()
				}
				if err := kit.Effect(ctx, tx, m); err != nil {
					return err
				}
				atCut <- m.MessageKey
				return row.old(ctx, again)
			}, &inbox.Config{BatchSize: 1}, &rabbitmq.Config{Dial: proxy.Dial, MaxBackoff: 100 * time.Millisecond})
			<-atCut
			<-atCut
			kit.Eventually(t, time.Minute, "the ack of m1 is there", hasMessages(r, 2))
			cut(t, proxy, host)
			kit.Eventually(t, time.Minute, "all are done", func() bool { return c.Count(inbox.FirstAttempt)+c.Count(inbox.Replay) == 3 })
			c.Stop(t)
			if n := c.Count(inbox.FirstAttempt); n != 3 {
				t.Errorf("%d messages were handled, want 3", n)
			}
			if st := c.Source.Stats(); st.StaleAcks != 0 || len(c.Stale) != 0 || c.Late != 0 {
				t.Errorf("%d late acks were dropped, %d and %d events; want none", st.StaleAcks, len(c.Stale), c.Late)
			}
			if n := c.Attempts(); n != 0 {
				t.Errorf("%d attempts have failed", n)
			}
			wantExactly(r, "m-1", "m-2", "m-3")
			r.Empty()
		})
	}
}

// A user's own loop acks late: the handler of m2 ends after m2 and m3 were redelivered.
func TestRabbitLateAckInAnOwnLoop(t *testing.T) {
	t.Parallel()
	for _, kind := range rabbitKinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			r := kit.NewRabbitLine(t, kind)
			proxy, host := proxyRabbit(r)
			s := r.Open(&rabbitmq.Config{Dial: proxy.Dial, MaxBackoff: 100 * time.Millisecond})
			release, inHandler := make(chan struct{}), make(chan struct{})
			var once sync.Once
			c := r.Consumer(func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
				if m.MessageKey == "m-2" {
					once.Do(func() { close(inHandler) })
					<-release
				}
				return kit.Effect(ctx, tx, m)
			}, &inbox.Config{LockTimeout: time.Minute})
			process := func(d *broker.Delivery) inbox.Outcome {
				result, err := c.Process(t.Context(), d.Message)
				if err != nil {
					t.Error(err)
				}
				return result.Outcome
			}
			r.Publish(1, 3)
			old := kit.Receive(t, s, 3)
			process(old[0])
			if err := old[0].Ack(t.Context()); err != nil {
				t.Fatal(err)
			}
			kit.Eventually(t, time.Minute, "the ack of m1 is there", hasMessages(r, 2))
			first := make(chan inbox.Outcome, 1)
			go func() { first <- process(old[1]) }()
			<-inHandler
			cut(t, proxy, host)
			second := kit.Receive(t, s, 2)
			outcomes := make(chan inbox.Outcome, 1)
			go func() { outcomes <- process(second[0]) }()
			close(release)
			if o := [2]inbox.Outcome{<-first, <-outcomes}; o != [2]inbox.Outcome{inbox.FirstAttempt, inbox.Replay} {
				t.Errorf("m2 ended with %v", o)
			}
			if err := old[1].Ack(t.Context()); !errors.Is(err, broker.ErrLost) {
				t.Errorf("late ack: %v, want %v", err, broker.ErrLost)
			}
			process(second[1])
			for _, d := range second {
				if err := d.Ack(t.Context()); err != nil {
					t.Error(err)
				}
			}
			if st := s.Stats(); st.StaleAcks != 1 || st.Epochs != 2 || st.Lost != 2 {
				t.Errorf("%+v, want 1 late ack, 2 channels and 2 lost deliveries", st)
			}
			if err := s.Close(t.Context()); err != nil {
				t.Error(err)
			}
			wantExactly(r, "m-1", "m-2", "m-3")
			r.Empty()
		})
	}
}

// hasMessages tells whether the queue has so many messages.
func hasMessages(r *kit.RabbitLine, messages int) func() bool {
	return func() bool {
		r.Helper()
		n, _ := r.Totals()
		return n == messages
	}
}

// proxyRabbit puts a bad network in front of the server; host is its address there.
func proxyRabbit(r *kit.RabbitLine) (p *kit.Proxies, host string) {
	r.Helper()
	u, err := url.Parse(r.Server.URL)
	if err != nil {
		r.Fatal(err)
	}
	return kit.NewProxies(r.T, u.Host), u.Host
}

// cut breaks all connections for a moment.
func cut(t *testing.T, p *kit.Proxies, host string) {
	t.Helper()
	cure, err := p.Refuse([]string{host})
	if err != nil {
		t.Fatal(err)
	}
	if err := cure(); err != nil {
		t.Fatal(err)
	}
}

// wantExactly checks that these keys have one effect and one inbox row each, and that
// there is nothing else.
func wantExactly(r *kit.RabbitLine, keys ...string) {
	r.Helper()
	for query, want := range map[string]int{
		"select count(*) from effects":                                         len(keys),
		"select count(distinct key) from effects":                              len(keys),
		"select count(*) from effects e join inbox i on i.message_key = e.key": len(keys),
		"select count(*) from inbox":                                           len(keys),
		"select count(*) from inbox_parked":                                    0,
	} {
		if got := kit.Count(r.T, r.Pool, query); got != want {
			r.Errorf("%s = %d, want %d", query, got, want)
		}
	}
	if got := kit.Count(r.T, r.Pool, "select count(*) from effects where key = any($1)", keys); got != len(keys) {
		r.Errorf("%d of these have an effect: %v", got, keys)
	}
}
