package kafkasource

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// StableMembers returns the size of a group. It returns 0 unless the group is stable and uses the protocol
// of k.
func (k Kind) StableMembers(ctx context.Context, brokers []string, group string) int {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
	if err != nil {
		return 0
	}
	defer client.Close()
	if k == Franz848 {
		res, err := (&kmsg.ConsumerGroupDescribeRequest{Groups: []string{group}}).RequestWith(ctx, client)
		if err != nil || res.Groups[0].State != "Stable" {
			return 0
		}
		return len(res.Groups[0].Members)
	}
	res, err := (&kmsg.DescribeGroupsRequest{Groups: []string{group}}).RequestWith(ctx, client)
	if err != nil || res.Groups[0].State != "Stable" {
		return 0
	}
	return len(res.Groups[0].Members)
}
