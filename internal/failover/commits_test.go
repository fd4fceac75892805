package failover

import (
	"slices"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// Behind a pooler, many commits can reach the new server before the change is noticed.
func TestSampleKeepsTheLastCommitBeforeAnOutage(t *testing.T) {
	t.Parallel()
	var c commits
	var now int64
	work := func() {
		for range 50_000 {
			now += 100
			c.add(func() int64 { return now }, &driver.Claim{}, DoneKey)
		}
	}
	work()
	last := now
	now += time.Second.Microseconds()
	work()
	sample, _ := c.after(0)
	if len(sample) > maxCommits || !slices.ContainsFunc(sample, func(c commit) bool { return c.at == last }) {
		t.Errorf("the sample has %d commits, want at most %d that include the one at %d", len(sample), maxCommits, last)
	}
}

func TestSampleKeepsTheOldestEventTime(t *testing.T) {
	t.Parallel()
	var c commits
	oldest := time.Date(2024, 5, 6, 7, 8, 9, 0, time.UTC)
	for now := range int64(50_000) {
		claim := driver.Claim{EventTime: oldest.Add(time.Hour)}
		switch now {
		case 1234:
			claim.EventTime = oldest
		case 2345:
			claim.EventTime = time.Time{}
		}
		c.add(func() int64 { return now }, &claim, DoneKey)
	}
	sample, _ := c.after(1233)
	var sent sendTimes
	for _, kept := range sample {
		sent = sent.with(kept.sent)
	}
	if want := (sendTimes{oldest: oldest, lacking: true}); sent != want {
		t.Errorf("the sample has %+v, want %+v", sent, want)
	}
}
