package kafka_test

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/kafka/kafkafranz"
)

func openOnFranz(ctx context.Context, brokers []string) (broker.Source, error) {
	source, err := kafkafranz.Open(ctx, brokers, "billing", []string{"orders"}, nil, kgo.Rack("eu-west-1a"))
	return source, err
}

func TestFranzDocExample(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	produce(t, producer(t, c), numbered("orders", 0, 1)...)
	s, err := openOnFranz(t.Context(), c.ListenAddrs())
	must(t, err)
	ack(t, receive(t, s, 1)...)
	must(t, s.Close(t.Context()))
	if got := committed(c, "orders", 0); got != 1 {
		t.Errorf("offset %d is committed, want 1", got)
	}
}
