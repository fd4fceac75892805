package kafka_test

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
)

// The source makes no request while the topic is re-created, because it waits for acks and does not watch. So no fetch
// fails, and the next one finds a log that has its offset.
func TestTopicRecreatedBetweenTwoFetches(t *testing.T) {
	t.Parallel()
	brokers := map[string]*kversion.Versions{"fetch by id": kversion.Stable(), "ids only in metadata": kversion.V3_0_0()}
	for name, versions := range brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newFake(t, kfake.SeedTopics(1, "orders"), kfake.MaxVersions(versions))
			produce(t, producer(t, c), numbered("orders", 0, 5)...)
			cfg := quick(t)
			cfg.OnReset = kafka.ResetRestart
			cfg.WatchInterval = -1
			cfg.MaxAhead = 5
			s := openSource(t, c, []string{"orders"}, cfg)
			former := receive(t, s, 5)
			must(t, c.DeleteTopic("orders"))
			must(t, c.CreateTopic("orders", 1, nil))
			produce(t, producer(t, c), numbered("orders", 0, 20)...)
			_ = former[0].Ack(t.Context()) // It makes room for a fetch.
			if first := receive(t, s, 1)[0].Message.Position; first != broker.At(0) {
				t.Errorf("the new topic begins at %s, want 0", first)
			}
		})
	}
}

// One response has an id that the source has never seen, as from a broker that still knows a former topic.
func TestOutdatedTopicIDStopsNoPartition(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	p := producer(t, c)
	current, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders")}}}).RequestWith(t.Context(), p)
	must(t, err)
	events := newSpy()
	cfg := quick(t)
	cfg.OnReset = kafka.ResetRestart
	cfg.Hooks = []kafka.Hook{events}
	s := openSource(t, c, []string{"orders"}, cfg)
	awaitCommitted(t, c, "orders", 0, 0)
	var isLagging atomic.Bool
	isLagging.Store(true)
	c.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		outdated := *current
		outdated.Version = req.GetVersion()
		outdated.Topics = slices.Clone(current.Topics)
		outdated.Topics[0].TopicID = [16]byte{1}
		return &outdated, nil, isLagging.Load()
	})
	await(t, events.resets)
	isLagging.Store(false)
	await(t, events.resets)
	produce(t, p, numbered("orders", 0, 1)...)
	ack(t, receive(t, s, 1)...)
	awaitCommitted(t, c, "orders", 0, 1)
}
