package replay

import (
	"context"
	"math"
	"slices"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	kafkaconsume "github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// topicLayout finds out to which partition the producers of a topic send a key now. Kafka records neither their partitioner
// nor when partitions were added, so it looks at where sample keys are.
//
// For example, a topic has 6 partitions. Its newest records are where murmur2 puts them among 6, and the selected ones where
// it puts them among 2. So the topic has grown, and a key that was in partition 1 may now be in 3 or 5.
type topicLayout struct {
	name  string
	count int // of its partitions; zero if unknown

	// old has sightings from the start of the selection, and recent those from the ends of the partitions, in their order.
	old, recent []sighting
	// begun has the time of the first record of each sampled partition that has had one, or zero if that is unknown.
	begun     map[int]time.Time
	isSampled bool
	sampleErr error

	// hashes are the partitioners by which a key may have moved. certain is one of them that the samples prove, or empty.
	hashes  []string
	certain string
	latest  map[string]sighting // of recent, by key
	growths []growth
	// followsKeys means that the producers have kept each key in one partition since the last growth, as far as the samples show.
	followsKeys bool
}

// The sizes of the samples.
const (
	layoutPartitions  = 16 // the first and the last ones
	layoutRecords     = 50 // of each partition
	layoutFileRecords = 2000
	// certainOdds is how unlikely it must be that keys fit a hash by chance.
	certainOdds = 1000
)

func (t *topicLayout) addOld(m *broker.Message, partition int) {
	if len(m.Key) > 0 && len(t.old) < layoutFileRecords {
		t.old = append(t.old, sightingOf(m, partition))
	}
}

// sample reads the ends of the topic's partitions, and the start of each selected part.
func (t *topicLayout) sample(ctx context.Context, e *Engine, selected []kafkaconsume.RangePart) error {
	addresses, cfg, err := e.kafkaSettings()
	if err != nil {
		return err
	}
	parts, err := writtenParts(ctx, addresses, t.name, nil, *cfg)
	if err != nil {
		return err
	}
	if t.count = len(parts); t.count == 1 {
		return nil
	}
	t.begun = map[int]time.Time{}
	starts, err := t.read(ctx, e, parts, func(p *kafkaconsume.RangePart) {
		if p.To > 0 {
			t.begun[int(p.Partition)] = time.Time{}
		}
		p.To = min(p.To, 1) // It is empty if the first record has been deleted.
	})
	for _, s := range starts {
		t.begun[s.partition] = s.at
	}
	if err == nil {
		t.recent, err = t.read(ctx, e, parts, func(p *kafkaconsume.RangePart) { p.From = max(p.From, p.To-layoutRecords) })
	}
	if err != nil {
		return err
	}
	firstParts := slices.CompactFunc(slices.Clone(selected), func(a, b kafkaconsume.RangePart) bool { return a.Partition == b.Partition })
	old, err := t.read(ctx, e, firstParts, func(p *kafkaconsume.RangePart) { p.To = min(p.To, p.From+layoutRecords) })
	t.old = append(t.old, slices.DeleteFunc(old, lacksKey)...)
	t.recent = slices.DeleteFunc(t.recent, lacksKey)
	return err
}

// read returns the records in some of the parts, each of which narrow has shortened.
func (t *topicLayout) read(ctx context.Context, e *Engine, all []kafkaconsume.RangePart, narrow func(*kafkaconsume.RangePart)) ([]sighting, error) {
	var parts []kafkaconsume.RangePart
	for i, part := range all {
		if isSampled := i < layoutPartitions || i >= len(all)-layoutPartitions; !isSampled {
			continue
		}
		narrow(&part)
		if part.From < part.To {
			parts = append(parts, part)
		}
	}
	found, err := readSightings(ctx, parts, func() (kafkaconsume.Range, error) { return e.openParts(ctx, t.name, parts...) })
	if err != nil {
		return nil, err
	}
	return found, nil
}

// conclude sets the fields that follow from the samples.
func (t *topicLayout) conclude() {
	t.latest = map[string]sighting{}
	for _, s := range t.recent {
		if !s.at.Before(t.latest[s.key].at) {
			t.latest[s.key] = s
		}
	}
	if t.count < 2 {
		return
	}
	all := slices.Concat(t.old, t.recent)
	t.growths = t.findGrowths(all)
	t.followsKeys = len(t.growths) > 0 && !ignoresKeys(t.recent, t.growths[0].at)
	// The records of the last partition were all written since the topic has had its size.
	inLast := slices.DeleteFunc(slices.Clone(all), func(s sighting) bool { return s.partition != t.count-1 })
	hasNeverGrown := false
	for _, name := range Partitioners[:len(keyHashes)] {
		moved := misplaced(all, name, t.count)
		fitsLast := len(misplaced(inLast, name, t.count)) == 0
		if len(moved) == 0 && t.proves(all) || fitsLast && t.proves(inLast) {
			t.certain = name
			t.hashes = []string{name}
			return
		}
		hasNeverGrown = hasNeverGrown || len(moved) == 0
		if t.hasGrownUnder(name, all, moved) {
			t.hashes = append(t.hashes, name)
		}
	}
	if hasNeverGrown {
		t.hashes = nil
	}
}

// proves reports whether there are so many keys that they would hardly fit a hash by chance.
func (t *topicLayout) proves(sightings []sighting) bool {
	keys := map[string]bool{}
	for _, s := range sightings {
		keys[s.key] = true
	}
	return math.Pow(float64(t.count), float64(len(keys))) >= certainOdds
}

// misplaced returns the sightings that a hash would put elsewhere among count partitions.
func misplaced(sightings []sighting, hash string, count int) []sighting {
	return slices.DeleteFunc(slices.Clone(sightings), func(s sighting) bool { return hashPartition(hash, s.key, count) == s.partition })
}

func hashPartition(hash, key string, count int) int {
	ids := make([]int, count)
	for id := range ids {
		ids[id] = id
	}
	return keyHashes[hash].Balance(kafkago.Message{Key: []byte(key)}, ids...)
}

// partitionNow returns the partition of m's key. was is the one that m had, or anyPartition. partitioner may be empty.
func (t *topicLayout) partitionNow(m *broker.Message, was int, partitioner string) (int, error) {
	key := string(m.Key)
	hasHash := partitioner != "" && partitioner != keepPartition
	latest, isRecent := t.latest[key]
	switch {
	case t.count == 1:
		return 0, nil
	case was != anyPartition && (key == "" || partitioner == keepPartition):
		return was, nil
	case t.count == 0 && (hasHash || was == anyPartition):
		return 0, t.errNoCount()
	case hasHash && t.certain != "" && partitioner != t.certain:
		return 0, kafkaLaneErrorf("the keys of kafka:%s are placed by %s, not %s: correct --kafka-partitioner", t.name, t.certain, partitioner)
	case hasHash:
		return hashPartition(partitioner, key, t.count), nil
	case was != anyPartition:
		return was, t.checkUnmoved(m, was)
	case t.certain != "":
		return hashPartition(t.certain, key, t.count), nil
	case isRecent:
		return latest.partition, t.checkUnmoved(m, latest.partition)
	}
	return 0, kafkaLaneErrorf("the message's partition in kafka:%s is unknown: pass --kafka-partitioner with that of the topic's producers", t.name)
}

func (t *topicLayout) errNoCount() error {
	return kafkaLaneErrorf("no running instance has reported how many partitions kafka:%s has: pass --brokers", t.name)
}

// checkUnmoved returns an error if new messages with m's key may go to another partition than was.
func (t *topicLayout) checkUnmoved(m *broker.Message, was int) error {
	key := string(m.Key)
	hasMoved := slices.ContainsFunc(t.hashes, func(hash string) bool { return hashPartition(hash, key, t.count) != was })
	latest, isRecent := t.latest[key]
	// This finds the move for a partitioner of the user's own.
	spansGrowth := isRecent && t.hasGrownBetween(m.Time, latest.at)
	isInNewerPartition := spansGrowth && latest.partition != was && t.followsKeys && t.staysIn(latest)
	if !hasMoved && !isInNewerPartition {
		return nil
	}
	advice := "pass --kafka-partitioner with that of the topic's producers"
	if len(t.hashes) == 1 {
		advice = "pass --kafka-partitioner " + t.hashes[0] + ", which fits the topic's records"
	}
	return kafkaLaneErrorf("kafka:%s seems to have got more partitions, and the message's broker key has left partition %d: %s, "+
		"or --kafka-partitioner original if keys keep their partitions", t.name, was, advice)
}

// staysIn reports whether a key was nowhere else since it first was in the partition of its latest sighting. A producer
// that ignores keys moves them all the time.
func (t *topicLayout) staysIn(latest sighting) bool {
	first := latest.at
	var lastElsewhere time.Time
	for _, s := range t.recent {
		switch {
		case s.key != latest.key:
		case s.partition == latest.partition:
			first = timestamp.Earliest(first, s.at)
		default:
			lastElsewhere = timestamp.Latest(lastElsewhere, s.at)
		}
	}
	return !lastElsewhere.After(first)
}
