package kafka

import (
	"context"

	"github.com/ackafter/ackafter/internal/kafka/consume"
)

// groupReader implements consume.GroupReader.
type groupReader struct{ source *Source }

func (g groupReader) PartitionCounts() map[string]int {
	known := g.source.cluster.latest()
	counts := map[string]int{}
	for _, topic := range g.source.topics {
		counts[topic] = len(known.Topics[topic].Leaders)
	}
	return counts
}

func (g groupReader) Commits(ctx context.Context, partitions []consume.TopicPartition) (commits []consume.GroupCommit, err error) {
	offsets, err := g.source.coordinator.committed(ctx, partitions)
	for tp, o := range offsets {
		commits = append(commits, consume.GroupCommit{TopicPartition: tp, Offset: o.offset, Metadata: o.note})
	}
	return commits, err
}
