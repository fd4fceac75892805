package kafka

import (
	"context"
	"fmt"
	"slices"
	"sync"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/internal/kafka/wire"
)

// assigner wraps one of kafka-go's assignment strategies, which runs in the group's leader. It looks up
// the partitions itself, because kafka-go finds none if any of the topics is missing.
type assigner struct {
	kafkago.GroupBalancer
	source *Source
	last   *lastAssignment
}

// lastAssignment holds the partition counts of the last assignment that this member made as the leader.
type lastAssignment struct {
	mu     sync.Mutex
	counts map[string]int // partitions by topic; nil: it was not the leader
}

// take returns the counts and clears them.
func (s *lastAssignment) take() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	counts := s.counts
	s.counts = nil
	return counts
}

// assigners returns the strategies of the library, its preferred one first.
func (s *Source) assigners(last *lastAssignment) []kafkago.GroupBalancer {
	return []kafkago.GroupBalancer{
		assigner{kafkago.RangeGroupBalancer{}, s, last},
		assigner{kafkago.RoundRobinGroupBalancer{}, s, last},
	}
}

// AssignGroups implements kafkago.GroupBalancer. Topics that do not exist get no
// members.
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
	found, err := a.source.cluster.partitions(ctx, topics)
	if err == nil {
		partitions = found
	} else if a.source.life.Open.Err() == nil {
		// At worst kafka-go's list is incomplete, and the watcher detects that.
		a.source.log.WarnContext(ctx, "kafka: looking up the partitions to assign failed", "error", err)
	}
	counts := make(map[string]int)
	for _, p := range partitions {
		counts[p.Topic]++
	}
	a.last.mu.Lock()
	a.last.counts = counts
	a.last.mu.Unlock()
	return a.GroupBalancer.AssignGroups(members, partitions)
}

// partitions returns all partitions of the topics that exist.
func (c *cluster) partitions(ctx context.Context, topics []string) ([]kafkago.Partition, error) {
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
	var all []kafkago.Partition
	for name, topic := range m.Topics {
		for id := range topic.Leaders {
			all = append(all, kafkago.Partition{Topic: name, ID: int(id)})
		}
	}
	slices.SortFunc(all, func(a, b kafkago.Partition) int { return a.ID - b.ID })
	return all, nil
}
