package kafkafranz

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/ackafter/ackafter/internal/kafka/consume"
)

// groupReader implements consume.GroupReader.
type groupReader struct{ source *Source }

func (g groupReader) PartitionCounts() map[string]int {
	counts := map[string]int{}
	for _, topic := range g.source.catalog.names() {
		counts[topic] = g.source.catalog.partitions(topic)
	}
	return counts
}

func (g groupReader) Commits(ctx context.Context, partitions []consume.TopicPartition) (commits []consume.GroupCommit, err error) {
	names := g.source.catalog.namesByID()
	ids := map[string][16]byte{}
	for id, name := range names {
		ids[name] = id
	}
	byTopic := map[string][]int32{}
	for _, tp := range partitions {
		byTopic[tp.Topic] = append(byTopic[tp.Topic], tp.ID)
	}
	group := kmsg.NewOffsetFetchRequestGroup()
	group.Group = g.source.group
	for name, wanted := range byTopic {
		group.Topics = append(group.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: name, TopicID: ids[name], Partitions: wanted})
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Groups = []kmsg.OffsetFetchRequestGroup{group}
	res, err := req.RequestWith(ctx, g.source.member.Load().client)
	if err != nil {
		return nil, fmt.Errorf("read the group's offsets: %w", err)
	}
	for _, answer := range res.Groups {
		if err := kerr.ErrorForCode(answer.ErrorCode); err != nil {
			return nil, fmt.Errorf("read the group's offsets: %w", err)
		}
		for _, topic := range answer.Topics {
			name := cmp.Or(topic.Topic, names[topic.TopicID]) // The response may have only the id.
			for _, p := range topic.Partitions {
				if p.ErrorCode == 0 && p.Metadata != nil {
					tp := consume.TopicPartition{Topic: name, ID: p.Partition}
					commits = append(commits, consume.GroupCommit{TopicPartition: tp, Offset: p.Offset, Metadata: *p.Metadata})
				}
			}
		}
	}
	return commits, nil
}
