package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/ackafter/ackafter/kafka"
)

func growTopic(t *testing.T, client *kgo.Client, topic string, partitions int32) {
	t.Helper()
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: partitions}}
	res, err := req.RequestWith(t.Context(), client)
	must(t, err)
	must(t, kerr.ErrorForCode(res.Topics[0].ErrorCode))
}

// The group's leader reads another topic and watches nothing, so the follower must start the rebalance.
func TestFollowersTopicGrows(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders", "refunds"))
	cfg := quick(t)
	cfg.WatchInterval = -1
	leader, err := kafka.Open(t.Context(), c.ListenAddrs(), "billing", []string{"refunds"}, cfg)
	must(t, err)
	defer func() { must(t, leader.Close(t.Context())) }()
	eventually(t, "the leader has joined", func() bool { return leader.Stats().Joined })
	follower := openSource(t, c, []string{"orders"}, quick(t))
	eventually(t, "the follower has joined", func() bool { return len(follower.Stats().Partitions) == 1 })

	p := producer(t, c)
	for _, partitions := range []int32{2, 3} {
		growTopic(t, p, "orders", partitions)
		produce(t, producer(t, c), numbered("orders", partitions-1, 1)...)
		ack(t, receive(t, follower, 1)...)
		awaitCommitted(t, c, "orders", partitions-1, 1)
	}
}

// The follower watches nothing, so the leader must notice that a topic has grown which it does not read.
func TestLeaderWatchesOthersTopics(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders", "refunds"))
	leader := openSource(t, c, []string{"refunds"}, quick(t))
	eventually(t, "the leader has joined", func() bool { return leader.Stats().Joined })
	cfg := quick(t)
	cfg.WatchInterval = -1
	follower, err := kafka.Open(t.Context(), c.ListenAddrs(), "billing", []string{"orders"}, cfg)
	must(t, err)
	defer func() { must(t, follower.Close(t.Context())) }()
	eventually(t, "the follower has joined", func() bool { return follower.Stats().Joined })

	growTopic(t, producer(t, c), "orders", 2)
	eventually(t, "the follower has the new partition", func() bool { return len(follower.Stats().Partitions) == 2 })
}
