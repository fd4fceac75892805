package kafka_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/brokertest"

	"github.com/ackafter/ackafter/kafka"
)

// TestPublisherConformance checks the rules that hold for every publisher.
func TestPublisherConformance(t *testing.T) {
	t.Parallel()
	c := newFake(t)
	o := &outlets{cluster: c}
	brokertest.RunPublisher(t, brokertest.PublisherHarness{Setup: o.setup, OneAttempt: true})
}

type outlets struct {
	cluster *kfake.Cluster
	topics  atomic.Int32
}

func (o *outlets) setup(t testing.TB) brokertest.Outlet {
	topic := fmt.Sprintf("published-%d", o.topics.Add(1))
	if err := o.cluster.CreateTopic(topic, 3, nil); err != nil {
		t.Fatal(err)
	}
	network := &cuttable{}
	quiet := slog.New(slog.DiscardHandler)
	return brokertest.Outlet{
		Open: func(ctx context.Context) (broker.Publisher, error) {
			return kafka.OpenPublisher(ctx, o.cluster.ListenAddrs(), topic, &kafka.PublisherConfig{
				Dial: network.dial, MaxBackoff: 200 * time.Millisecond, DialTimeout: time.Second, RequestTimeout: time.Second, Logger: quiet,
			})
		},
		Source: func(ctx context.Context) (broker.Source, error) {
			return kafka.Open(ctx, o.cluster.ListenAddrs(), "group-of-"+topic, []string{topic}, &kafka.Config{Logger: quiet})
		},
		Cut: func(context.Context) (func() error, error) {
			network.cut()
			return network.restore, nil
		},
	}
}
