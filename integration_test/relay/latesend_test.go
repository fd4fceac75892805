package relay_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/rabbitmq"
)

// twoWays is one ordered destination with two publishers, as two relays have.
type twoWays struct {
	proxy           *cutproxy.Proxy
	proxied, direct broker.Publisher
	source          broker.Source
}

func twoWaysToKafka(t *testing.T) twoWays {
	t.Helper()
	tp := kit.NewTopic(t, servers.Kafka(t), 1)
	proxy, log := cutproxy.New(t, tp.Brokers[0]), testenv.Logger(t)
	return twoWays{
		proxy:   proxy,
		proxied: kit.Closing(kafka.OpenPublisher(t.Context(), tp.Brokers, tp.Name, &kafka.PublisherConfig{Dial: proxy.Dial, Logger: log}))(t),
		direct:  kit.Closing(kafka.OpenPublisher(t.Context(), tp.Brokers, tp.Name, &kafka.PublisherConfig{Logger: log}))(t),
		source:  tp.Source(),
	}
}

func twoWaysToRabbit(t *testing.T) twoWays {
	t.Helper()
	q := kit.NewRabbitQueue(t, servers.RabbitMQ(t), "classic", nil, nil)
	proxy, urls, log := q.CutProxy(), []string{q.Server.URL}, testenv.Logger(t)
	return twoWays{
		proxy:   proxy,
		proxied: kit.Closing(rabbitmq.OpenPublisher(t.Context(), urls, "", &rabbitmq.PublisherConfig{RoutingKey: q.Queue, Dial: proxy.Dial, Logger: log}))(t),
		direct:  kit.Closing(rabbitmq.OpenPublisher(t.Context(), urls, "", &rabbitmq.PublisherConfig{RoutingKey: q.Queue, Logger: log}))(t),
		source:  q.Open(&rabbitmq.Config{}),
	}
}

// One relay gives up on "open". Another sends "open" and "closed". When the first one's network is back,
// its "open" must not follow.
func TestNothingIsSentAfterPublishGaveUp(t *testing.T) {
	t.Parallel()
	const late = "late-open"
	stall := func(t *testing.T, p *cutproxy.Proxy, pattern []byte) func() {
		resume := p.Stall(pattern)
		return func() {
			select {
			case <-resume():
			case <-time.After(20 * time.Second):
				t.Error("the stalled connection is still open")
			}
		}
	}
	faults := []struct {
		name  string
		size  int
		begin func(*testing.T, *cutproxy.Proxy) (end func())
	}{
		{"refused", 0, func(_ *testing.T, p *cutproxy.Proxy) func() {
			p.Refuse(true)
			return func() { p.Refuse(false) }
		}},
		{"stalled while idle", 0, func(t *testing.T, p *cutproxy.Proxy) func() {
			retry.Sleep(t.Context(), 20*time.Millisecond) // This is how long it is idle.
			return stall(t, p, nil)
		}},
		{"stalled while writing", 900_000, func(t *testing.T, p *cutproxy.Proxy) func() { return stall(t, p, []byte(late)) }},
	}
	for name, open := range map[string]func(*testing.T) twoWays{"kafka": twoWaysToKafka, "rabbitmq": twoWaysToRabbit} {
		for _, fault := range faults {
			t.Run(name+" "+fault.name, func(t *testing.T) {
				t.Parallel()
				w := open(t)
				w.publish(t, w.proxied, "first")
				end := fault.begin(t, w.proxy)
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				err := w.proxied.Publish(ctx, &broker.Message{Key: []byte("k"), Body: []byte(late + strings.Repeat(" ", fault.size))})
				if !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("Publish returned %v, want it to give up", err)
				}
				w.publish(t, w.direct, "open", "closed")
				end()
				w.publish(t, w.proxied, "last")
				if got, want := w.readUntil(t, "last"), []string{"first", "open", "closed", "last"}; !slices.Equal(got, want) {
					t.Errorf("the broker has %q, want %q", got, want)
				}
			})
		}
	}
}

func (twoWays) publish(t *testing.T, p broker.Publisher, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		if err := p.Publish(t.Context(), &broker.Message{Key: []byte("k"), Body: []byte(body)}); err != nil {
			t.Fatal(err)
		}
	}
}

func (w twoWays) readUntil(t *testing.T, last string) (bodies []string) {
	t.Helper()
	for !slices.Contains(bodies, last) {
		d := kit.Receive(t, w.source, 1)[0]
		bodies = append(bodies, strings.TrimSpace(string(d.Message.Body)))
		if err := d.Ack(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return bodies
}

// The same with real relays and their default timeouts: one is cut off while it has the lease.
func TestRelayCutOff(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	for name, open := range map[string]func(*testing.T) twoWays{"kafka": twoWaysToKafka, "rabbitmq": twoWaysToRabbit} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, r := open(t), newOutboxRig(t)
			calling := make(chan struct{})
			w.proxy.Refuse(true)
			r.add("k", "open", "closed")
			r.run(announcing{w.proxied, sync.OnceFunc(func() { close(calling) })})
			select {
			case <-calling:
			case <-time.After(time.Minute):
				t.Fatal("the relay does not publish")
			}

			box, err := outbox.New(r.store, &outbox.Config{Logger: testenv.Logger(t)})
			if err != nil {
				t.Fatal(err)
			}
			other := &outboxRig{T: t, box: box, others: map[string]broker.Publisher{}}
			other.run(w.direct)
			// The first relay may get the lease again, until its pauses are longer than the other's polls.
			kit.Eventually(t, 3*time.Minute, "the other relay has sent both", func() bool { return len(r.list()) == 0 })
			other.stop()
			w.proxy.Refuse(false)
			r.add("k", "last")
			r.awaitEmpty()
			if got, want := w.readUntil(t, "last"), []string{"open", "closed", "last"}; !slices.Equal(got, want) {
				t.Errorf("the broker has %q, want %q", got, want)
			}
		})
	}
}

// announcing calls announce before each Publish.
type announcing struct {
	broker.Publisher
	announce func()
}

func (p announcing) Publish(ctx context.Context, messages ...*broker.Message) error {
	p.announce()
	return p.Publisher.Publish(ctx, messages...)
}
