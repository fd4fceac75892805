package operations

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// groupTopic is a topic as one consumer group reads it.
type groupTopic struct{ group, endpoint string }

// unreportedPartitions describes the partitions that no live instance reports as its own, or returns "". Their owner may
// have crashed or lost the database, or be another program. It skips a group with a member that does not list its
// partitions, as a joining member does not.
func unreportedPartitions(live []*driver.Instance) string {
	counts := map[groupTopic]int{}
	reported := map[groupTopic][]int32{}
	unlisted := map[string]bool{}
	for _, i := range live {
		report, _ := intake.Decode(i.Intake)
		if report.Partitions == nil {
			unlisted[i.Group] = true
			continue
		}
		for _, p := range *report.Partitions {
			topic := groupTopic{p.Group, p.Endpoint}
			counts[topic] = max(counts[topic], p.Count)
			reported[topic] = append(reported[topic], p.Own...)
		}
	}
	var gaps []string
	for topic, count := range counts {
		slices.Sort(reported[topic])
		if missing := count - len(slices.Compact(reported[topic])); missing > 0 && !unlisted[topic.group] {
			gaps = append(gaps, fmt.Sprintf("%d of %d in %s", missing, count, topic.endpoint))
		}
	}
	slices.Sort(gaps)
	return strings.Join(gaps, ", ")
}

// withUnreported returns the status of a consumer that has the partitions of unreportedPartitions.
func withUnreported(status driver.WorkStatus, gaps string, reports []driver.Instance) driver.WorkStatus {
	if workstate.Rank(status.State) >= workstate.Rank(driver.Lagging) {
		return status
	}
	var lastChange time.Time // of the set of instances
	for n := range reports {
		if i := &reports[n]; i.Live {
			lastChange = timestamp.Latest(lastChange, i.Started)
		} else {
			lastChange = timestamp.Latest(lastChange, i.Beat)
		}
	}
	return workstate.New(driver.Lagging, lastChange, "messages may wait in partitions that no live process reports: "+gaps, nil)
}
