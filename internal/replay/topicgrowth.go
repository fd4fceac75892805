package replay

import (
	"math"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// This file looks for evidence that a topic has got more partitions. Records that do not fit a hash are none: a producer may
// ignore keys, or write to one partition. There are two kinds of evidence:
//
//   - Many keys are where a hash puts them among fewer partitions.
//   - The last partitions got their first records only after many had been written to the others.

// longestTurn is how many records a round-robin producer is assumed to write to a partition before it moves on.
const longestTurn = 4

// growth is a change of a topic's size that the times of its records show.
type growth struct {
	from int       // the former number of partitions, or more
	at   time.Time // of the first record in a partition from that number on
}

// findGrowths returns the latest first. One change can cause several, because the added partitions begin at different times.
func (t *topicLayout) findGrowths(all []sighting) (found []growth) {
	var at time.Time
	for from := t.count - 1; from > 0; from-- {
		begun, isWritten := t.begun[from]
		switch {
		case !isWritten:
		case begun.IsZero():
			return found // The partition may be as old as the topic.
		case at.IsZero() || begun.Before(at):
			at = begun
		}
		surplus := recordsBefore(all, at) - int64(longestTurn*from)
		if math.Pow(float64(t.count)/float64(from), float64(surplus)) >= certainOdds {
			found = append(found, growth{from: from, at: at})
		}
	}
	return found
}

// hasGrownBetween reports whether the topic has grown between the times of two records.
func (t *topicLayout) hasGrownBetween(earlier, later time.Time) bool {
	return !earlier.IsZero() && slices.ContainsFunc(t.growths, func(g growth) bool { return earlier.Before(g.at) && !later.Before(g.at) })
}

// recordsBefore returns how many records the topic had at least at a time.
func recordsBefore(all []sighting, at time.Time) (n int64) {
	ends := map[int]int64{}
	for _, s := range all {
		if !s.at.IsZero() && s.at.Before(at) {
			ends[s.partition] = max(ends[s.partition], s.offset+1)
		}
	}
	for _, end := range ends {
		n += end
	}
	return n
}

// hasGrownUnder reports whether there is evidence that the topic has grown while its producers used a hash. moved has the
// sightings that do not fit the hash among the present partitions.
func (t *topicLayout) hasGrownUnder(hash string, all, moved []sighting) bool {
	var lastMoved time.Time
	for _, s := range moved {
		lastMoved = timestamp.Latest(lastMoved, s.at)
	}
	for former := 1; former < t.count; former++ {
		if len(misplaced(moved, hash, former)) > 0 {
			continue
		}
		isShownByTimes := slices.ContainsFunc(t.growths, func(g growth) bool { return former <= g.from && lastMoved.Before(g.at) })
		if isShownByTimes || t.oddsOfFit(all, hash, former) >= certainOdds {
			return true
		}
	}
	return false
}

// oddsOfFit returns how unlikely it is that the keys fit a hash by chance, if each fits among either former or all partitions.
func (t *topicLayout) oddsOfFit(all []sighting, hash string, former int) float64 {
	odds := 1.0
	counted := map[sighting]bool{}
	partitions := map[int]bool{}
	for _, s := range all {
		place := sighting{key: s.key, partition: s.partition}
		switch {
		case counted[place]:
		case s.partition >= former:
			odds *= float64(t.count)
		case hashPartition(hash, s.key, former) == s.partition:
			odds *= float64(former)
		}
		counted[place] = true
		partitions[s.partition] = true
	}
	// Numbered keys that are written in turn can fit a simple hash, until the producer reaches the further partitions.
	mayBeFirstRound := t.begun != nil && !slices.ContainsFunc(all, func(s sighting) bool { return s.offset >= longestTurn })
	if len(partitions) < 2 || mayBeFirstRound {
		return 1
	}
	return odds
}

// usesOnlyFirstPartition reports whether the samples cannot tell a producer's choice from a topic that had one partition.
func (t *topicLayout) usesOnlyFirstPartition() bool {
	all := slices.Concat(t.old, t.recent)
	isElsewhere := func(s sighting) bool { return s.partition != 0 }
	return t.count > 1 && t.certain == "" && len(all) > 0 && !slices.ContainsFunc(all, isElsewhere)
}

// ignoresKeys reports whether most of the keys that were written repeatedly since a time are in several partitions.
func ignoresKeys(recent []sighting, since time.Time) bool {
	partitions := map[string][]int{}
	for _, s := range recent {
		if !s.at.Before(since) {
			partitions[s.key] = append(partitions[s.key], s.partition)
		}
	}
	var steady, scattered int
	for _, seen := range partitions {
		switch {
		case slices.Min(seen) != slices.Max(seen):
			scattered++
		case len(seen) > 1:
			steady++
		}
	}
	return scattered > steady
}
