package kafka

import (
	"cmp"
	"slices"

	kafkago "github.com/segmentio/kafka-go"
)

// roundRobin is the strategy of AssignRoundRobin. kafka-go's strategy of the same name begins each topic at the first
// member, which then gets all topics with one partition.
type roundRobin struct {
	kafkago.RoundRobinGroupBalancer
}

// AssignGroups implements kafkago.GroupBalancer. It gives each partition to the subscriber that has the fewest so far.
func (roundRobin) AssignGroups(members []kafkago.GroupMember, partitions []kafkago.Partition) kafkago.GroupMemberAssignments {
	slices.SortFunc(members, func(a, b kafkago.GroupMember) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(partitions, func(a, b kafkago.Partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.ID, b.ID))
	})
	assigned := make(kafkago.GroupMemberAssignments)
	subscribers := make(map[string][]string)
	for _, m := range members {
		assigned[m.ID] = make(map[string][]int)
		for _, topic := range m.Topics {
			subscribers[topic] = append(subscribers[topic], m.ID)
		}
	}
	load := make(map[string]int)
	for _, p := range partitions {
		if len(subscribers[p.Topic]) == 0 {
			continue
		}
		owner := slices.MinFunc(subscribers[p.Topic], func(a, b string) int { return cmp.Compare(load[a], load[b]) })
		assigned[owner][p.Topic] = append(assigned[owner][p.Topic], p.ID)
		load[owner]++
	}
	return assigned
}
