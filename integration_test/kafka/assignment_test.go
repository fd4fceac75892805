package kafka_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/kafka"
)

// Three members read topics of one partition each.
func TestAssignment(t *testing.T) {
	t.Parallel()
	all := []string{"a", "b", "c", "d", "e", "f"}
	for name, row := range map[string]struct {
		assignment kafka.Assignment
		topics     [3][]string
		want       []int // the members' partition counts, sorted
	}{
		"range":                         {kafka.AssignRange, [3][]string{all, all, all}, []int{0, 0, 6}},
		"round-robin":                   {kafka.AssignRoundRobin, [3][]string{all, all, all}, []int{2, 2, 2}},
		"round-robin, different topics": {kafka.AssignRoundRobin, [3][]string{all[:4], all[:4], all[5:]}, []int{1, 2, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newFake(t, kfake.SeedTopics(1, all...))
			var members []kafkasource.Source
			for _, topics := range row.topics {
				cfg := quick(t)
				cfg.Assignment = row.assignment
				members = append(members, openSource(t, c, topics, cfg))
			}
			eventually(t, fmt.Sprint("the members have ", row.want, " partitions"), func() bool {
				var counts []int
				for _, m := range members {
					st := m.Stats()
					if st.Joined && st.Generation == members[0].Stats().Generation {
						counts = append(counts, len(st.Partitions))
					}
				}
				slices.Sort(counts)
				return slices.Equal(counts, row.want)
			})
		})
	}
}
