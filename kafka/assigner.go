package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/internal/kafka/wire"
)

// assigner wraps one of kafka-go's assignment strategies, which runs in the group's leader. It looks up
// the partitions itself, because kafka-go finds none if any of the topics is missing.
type assigner struct {
	kafkago.GroupBalancer
	source *Source
	last   *joinCounts
}

// joinCounts holds the partition counts that the last join was based on: those of this member's topics, or as the
// leader, those of all members' topics.
type joinCounts struct {
	mu     sync.Mutex
	counts map[string]int // partitions by topic
}

func (j *joinCounts) set(counts map[string]int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.counts = counts
}

func (j *joinCounts) get() map[string]int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.counts
}

// assigners returns the strategies that this member offers, the preferred one first.
func (s *Source) assigners(last *joinCounts) []kafkago.GroupBalancer {
	if s.cfg.Assignment == AssignRoundRobin {
		return []kafkago.GroupBalancer{
			assigner{roundRobin{}, s, last},
			assigner{kafkago.RangeGroupBalancer{}, s, last},
		}
	}
	return []kafkago.GroupBalancer{
		assigner{kafkago.RangeGroupBalancer{}, s, last},
		assigner{kafkago.RoundRobinGroupBalancer{}, s, last},
	}
}

// UserData implements kafkago.GroupBalancer. It puts the partition counts into the subscription, where leaders ignore
// them. The coordinator starts a rebalance for a follower only if its subscription has changed, and the leader
// may not watch this member's topics.
func (a assigner) UserData() ([]byte, error) {
	ctx, cancel := context.WithTimeout(a.source.life.Open, a.source.cfg.SessionTimeout/3)
	defer cancel()
	m, err := a.source.cluster.metadata(ctx, time.Now())
	if err != nil {
		m = a.source.cluster.latest() // If it is outdated, the watcher makes the member join again.
	}
	counts := make(map[string]int)
	var data []byte
	for _, name := range a.source.topics {
		counts[name] = len(m.Topics[name].Leaders)
		data = binary.AppendVarint(data, int64(counts[name]))
	}
	a.last.set(counts)
	return data, nil
}

// AssignGroups implements kafkago.GroupBalancer. Topics that do not exist or may not be
// described get no members.
func (a assigner) AssignGroups(members []kafkago.GroupMember, partitions []kafkago.Partition) kafkago.GroupMemberAssignments {
	var topics []string
	for _, m := range members {
		topics = append(topics, m.Topics...)
	}
	slices.Sort(topics)
	topics = slices.Compact(topics)
	// The other members wait, and no heartbeat is sent meanwhile.
	ctx, cancel := context.WithTimeout(a.source.life.Open, a.source.cfg.SessionTimeout/3)
	defer cancel()
	m, err := a.source.cluster.describeTopics(ctx, topics)
	if err == nil {
		partitions = partitionsOf(m)
		a.logForbidden(ctx, m)
	} else if a.source.life.Open.Err() == nil {
		// At worst kafka-go's list is incomplete, and the watcher detects that.
		a.source.log.WarnContext(ctx, "kafka: looking up the partitions to assign failed", "error", err)
	}
	a.last.set(countPartitions(topics, partitions))
	return a.GroupBalancer.AssignGroups(members, partitions)
}

func (a assigner) logForbidden(ctx context.Context, m *wire.Metadata) {
	for name, topic := range m.Topics {
		if errors.Is(topic.Err, kafkago.TopicAuthorizationFailed) {
			a.source.log.WarnContext(ctx, "kafka: this member cannot assign another member's topic: its login lacks DESCRIBE", "topic", name)
		}
	}
}

// countPartitions has an entry for each of the topics.
func countPartitions(topics []string, partitions []kafkago.Partition) map[string]int {
	counts := make(map[string]int)
	for _, name := range topics {
		counts[name] = 0
	}
	for _, p := range partitions {
		counts[p.Topic]++
	}
	return counts
}

// describeTopics returns the metadata of any topics, and does not cache it.
func (c *cluster) describeTopics(ctx context.Context, topics []string) (*wire.Metadata, error) {
	var m *wire.Metadata
	err := c.exclusive(ctx, func() error {
		return c.ask(ctx, func(conn *wire.Conn) (err error) {
			m, err = conn.Metadata(ctx, topics)
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("look up partitions: %w", err)
	}
	return m, nil
}

// partitionsOf returns all partitions of the topics that exist and may be described.
func partitionsOf(m *wire.Metadata) []kafkago.Partition {
	var all []kafkago.Partition
	for name, topic := range m.Topics {
		for id := range topic.Leaders {
			all = append(all, kafkago.Partition{Topic: name, ID: int(id)})
		}
	}
	slices.SortFunc(all, func(a, b kafkago.Partition) int { return a.ID - b.ID })
	return all
}
