package pubsub

import (
	"context"
	"testing"
	"time"

	"cloud.google.com/go/pubsub/v2"
	"cloud.google.com/go/pubsub/v2/apiv1/pubsubpb"
	"cloud.google.com/go/pubsub/v2/pstest"
	"google.golang.org/api/option"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

const (
	topic      = "projects/shop/topics/orders"
	ackSeconds = 10 // the least that Pub/Sub allows
)

func connect(ctx context.Context, t *testing.T, server *pstest.Server, opts ...grpc.DialOption) *pubsub.Client {
	// With a connection and a project, the client looks for neither credentials nor a metadata server.
	conn, err := grpc.NewClient("passthrough:///"+server.Addr, append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())...)
	feedtest.Must(t, err)
	client, err := pubsub.NewClient(ctx, "shop", option.WithGRPCConn(conn), option.WithoutAuthentication(), option.WithTelemetryDisabled())
	feedtest.Must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func newServer(t *testing.T, subscription string) *pstest.Server {
	server := pstest.NewServerWithAddress("127.0.0.1:0")
	t.Cleanup(func() { server.Close() })
	_, err := server.GServer.CreateTopic(t.Context(), &pubsubpb.Topic{Name: topic})
	feedtest.Must(t, err)
	_, err = server.GServer.CreateSubscription(t.Context(), &pubsubpb.Subscription{
		Name: "projects/shop/subscriptions/" + subscription, Topic: topic, AckDeadlineSeconds: ackSeconds, EnableMessageOrdering: true,
	})
	feedtest.Must(t, err)
	return server
}

func newFake(t *testing.T) feedtest.Broker {
	server := newServer(t, "billing")
	client := connect(t.Context(), t, server)
	return feedtest.Broker{
		Receive: func(ctx context.Context, feed *broker.Feed) error { return Receive(ctx, feed, client, "billing") },
		Publish: func(_ context.Context, key string, body []byte) error {
			server.PublishOrdered(topic, body, nil, key)
			return nil
		},
		Unacked: func(context.Context) (n int, _ error) {
			for _, m := range server.Messages() {
				if m.Acks == 0 {
					n++
				}
			}
			return n, nil
		},
		AckDeadline: ackSeconds * time.Second,
	}
}

func TestPause(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	feedtest.Pause(t, newFake(t))
}

func TestFailuresAndShutdown(t *testing.T) {
	t.Parallel()
	feedtest.FailuresAndShutdown(t, newFake(t))
}
