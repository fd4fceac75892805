package nats

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

func TestScenario(t *testing.T) {
	t.Parallel()
	for _, maxAckPending := range []int{1, 1000} {
		t.Run(fmt.Sprint("MaxAckPending ", maxAckPending), func(t *testing.T) {
			t.Parallel()
			sourcetest.Run(t, func(t *testing.T) sourcetest.Queue { return newQueue(t, maxAckPending) })
		})
	}
}

// newQueue has a subject for each type of event.
func newQueue(t *testing.T, maxAckPending int) sourcetest.Queue {
	r := newRig(t)
	durable := rand.Text()
	consumer, err := r.js.CreateConsumer(t.Context(), "ORDERS", jetstream.ConsumerConfig{Durable: durable, MaxAckPending: maxAckPending, AckWait: 5 * ackWait})
	feedtest.Must(t, err)
	return sourcetest.Queue{
		Unordered: maxAckPending > 1,
		Publish: func(ctx context.Context, events ...sourcetest.Event) error {
			for _, e := range events {
				if _, err := r.js.Publish(ctx, "orders."+e.Type, e.Body()); err != nil {
					return err
				}
			}
			return nil
		},
		Open: func(_ context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			conn, err := nats.Connect(r.server.ClientURL(), nats.MaxReconnects(-1), nats.SetCustomDialer(dial))
			if err != nil {
				return nil, err
			}
			t.Cleanup(conn.Close)
			js, err := jetstream.New(conn)
			return broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
				return Receive(ctx, feed, js, "ORDERS", durable)
			}, nil), err
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			for {
				msg, err := consumer.Next(jetstream.FetchContext(ctx))
				if err != nil {
					return err
				}
				settle := msg.Ack
				if handle(msg.Data()) != nil {
					settle = msg.Nak
				}
				if err := settle(); err != nil {
					return err
				}
			}
		},
	}
}
