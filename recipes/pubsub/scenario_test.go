package pubsub

import (
	"context"
	"crypto/rand"
	"net"
	"testing"

	"cloud.google.com/go/pubsub/v2"
	"google.golang.org/grpc"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
)

func TestScenario(t *testing.T) {
	t.Parallel()
	sourcetest.Run(t, newQueue)
}

func newQueue(t *testing.T) sourcetest.Queue {
	subscription := "billing-" + rand.Text()
	server := newServer(t, subscription)
	return sourcetest.Queue{
		Backlog: 1000,
		Publish: func(_ context.Context, events ...sourcetest.Event) error {
			for _, e := range events {
				server.PublishOrdered(topic, e.Body(), nil, e.Order)
			}
			return nil
		},
		Open: func(ctx context.Context, dial sourcetest.Dialer) (broker.Source, error) {
			client := connect(ctx, t, server, grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
				return dial(ctx, "tcp", address)
			}))
			return broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
				return Receive(ctx, feed, client, subscription)
			}, nil), nil
		},
		Plain: func(ctx context.Context, handle func([]byte) error) error {
			return connect(ctx, t, server).Subscriber(subscription).Receive(ctx, func(_ context.Context, msg *pubsub.Message) {
				if handle(msg.Data) != nil {
					msg.Nack()
					return
				}
				msg.Ack()
			})
		},
	}
}
