package kafkafranz

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
	"github.com/ackafter/ackafter/kafka"
)

// logRange holds the offsets of a partition's log, as its leader reported them.
type logRange struct {
	start    int64
	end      int64
	readable int64 // the end at the client's isolation level
}

// unpositioned returns the partitions that wait for the watcher.
func (m *member) unpositioned() []*consume.Partition {
	m.polls.Lock()
	defer m.polls.Unlock()
	var parts []*consume.Partition
	for _, p := range m.partitions {
		if p.needsPosition() {
			parts = append(parts, p.Partition)
		}
	}
	return parts
}

// position moves parts to the offsets at which they continue. A partition whose leader does not
// respond stays unchanged.
func (m *member) position(ctx context.Context, parts []*consume.Partition) {
	starts := m.listOffsets(ctx, parts, earliest, readUncommitted)
	ends := m.listOffsets(ctx, slices.Collect(maps.Keys(starts)), latest, readUncommitted)
	readable := m.listOffsets(ctx, slices.Collect(maps.Keys(ends)), latest, m.src.isolation)
	// The log of a re-created topic must not be mistaken for one with a gap or a truncation.
	if len(readable) == 0 || m.checkTopics(ctx) != nil {
		return
	}
	m.polls.Lock()
	defer m.polls.Unlock()
	if ctx.Err() != nil {
		return
	}
	seeks := make(map[string]map[int32]kgo.EpochOffset)
	for part := range readable {
		p := m.partitions[part.TopicPartition]
		if p == nil || p.Partition != part {
			continue // It was revoked meanwhile.
		}
		if !m.move(ctx, p, logRange{start: starts[part], end: ends[part], readable: readable[part]}) {
			continue
		}
		m.inflight.SetEnd(part, ends[part])
		p.state = fetching
		p.retryAt = time.Time{}
		p.beyondEnd = suspicion{}
		if seeks[p.Topic] == nil {
			seeks[p.Topic] = make(map[int32]kgo.EpochOffset)
		}
		seeks[p.Topic][p.ID] = kgo.EpochOffset{Epoch: -1, Offset: m.inflight.Next(part)}
	}
	m.client.SetOffsets(seeks)
}

// seekRewound moves the client to the offsets of the partitions that the consumer has rewound.
func (m *member) seekRewound() {
	m.polls.Lock()
	defer m.polls.Unlock()
	seeks := make(map[string]map[int32]kgo.EpochOffset)
	for _, p := range m.partitions {
		offset, epoch, rewound := m.inflight.TakeRewind(p.Partition)
		if !rewound {
			continue
		}
		if seeks[p.Topic] == nil {
			seeks[p.Topic] = make(map[int32]kgo.EpochOffset)
		}
		seeks[p.Topic][p.ID] = kgo.EpochOffset{Epoch: epoch, Offset: offset}
	}
	m.client.SetOffsets(seeks)
}

// move applies the policies to a partition. It reports whether its position in inflight has changed.
func (m *member) move(ctx context.Context, p *partition, log logRange) bool {
	switch p.state {
	case needsEarliest:
		m.inflight.BeginWithoutOffset(p.Partition, log.start, checkpoint.AtLogStart, m.adoptTopicID(p))
		return true
	case needsLatest:
		m.src.log.InfoContext(ctx, "kafkafranz: the group has no offset, so StartLatest chooses the end of the log",
			"topic", p.Topic, "partition", p.ID, "offset", log.readable)
		m.inflight.BeginWithoutOffset(p.Partition, log.readable, checkpoint.AtLogEnd, m.adoptTopicID(p))
		return true
	case truncated:
		offset := log.start // Without a topic id, the log may be that of another topic.
		if p.ours {
			offset = m.inflight.RestartOffset(p.Partition, p.cut)
		}
		return m.reset(ctx, p, kafka.ResetCut, p.cut, offset)
	case outOfRange:
		return m.moveIntoRange(ctx, p, log)
	}
	return false
}

// moveIntoRange is move for a position that a fetch did not find in the log.
func (m *member) moveIntoRange(ctx context.Context, p *partition, log logRange) bool {
	switch next := m.inflight.Next(p.Partition); {
	case next < log.start:
		gap := kafka.GapError{Topic: p.Topic, Partition: p.ID, From: m.inflight.FirstUnhandled(p.Partition, next), To: log.start}
		if gap.From < gap.To && !m.src.reportGap(ctx, gap) {
			p.state = stopped
			return false
		}
		m.inflight.SetEpoch(p.Partition, -1) // The old epoch may end before the new offset, as in a truncated log.
		m.inflight.Skip(p.Partition, log.start)
		return true
	case next > log.end:
		return p.beyondEnd.confirm() && m.reset(ctx, p, kafka.ResetBeyondEnd, log.end, log.start)
	}
	p.state = fetching // The log has moved meanwhile.
	p.beyondEnd = suspicion{}
	return false
}

// reset applies Config.OnReset, and reports whether the partition has restarted at offset.
func (m *member) reset(ctx context.Context, p *partition, reason kafka.ResetReason, end, offset int64) bool {
	if !m.src.reportReset(ctx, kafka.ResetError{Topic: p.Topic, Partition: p.ID, Reason: reason, Offset: m.inflight.Next(p.Partition), End: end}) {
		p.state = stopped
		return false
	}
	m.inflight.Begin(p.Partition, offset, -1, m.adoptTopicID(p))
	return true
}

// adoptTopicID is for a partition that starts at an offset which is not the group's. It returns the note of its commits.
func (m *member) adoptTopicID(p *partition) string {
	note := m.src.catalog.ids.Note(p.Topic)
	p.ours = note != ""
	return note
}
