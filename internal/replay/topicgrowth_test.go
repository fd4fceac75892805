package replay

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// simulatedTopic has the records of each partition.
type simulatedTopic struct {
	partitions [][]sighting
	written    int
}

func (s *simulatedTopic) grow(count int) {
	s.partitions = append(s.partitions, make([][]sighting, count-len(s.partitions))...)
}

func (s *simulatedTopic) write(key string, partition int) {
	s.written++
	record := sighting{key: key, partition: partition, offset: int64(len(s.partitions[partition])), at: time.Unix(int64(s.written), 0)}
	s.partitions[partition] = append(s.partitions[partition], record)
}

// refused samples the topic as for a replay of all records, and returns the keys that the replay refuses.
func (s *simulatedTopic) refused() map[string]bool {
	t := &topicLayout{count: len(s.partitions), begun: map[int]time.Time{}}
	for id, records := range s.partitions {
		if len(records) > 0 {
			t.begun[id] = records[0].at
		}
		t.old = append(t.old, records[:min(len(records), layoutRecords)]...)
		t.recent = append(t.recent, records[max(len(records)-layoutRecords, 0):]...)
	}
	t.conclude()
	keys := map[string]bool{}
	for _, r := range t.old {
		if _, err := t.partitionNow(&broker.Message{Key: []byte(r.key), Time: r.at}, r.partition, ""); err != nil {
			keys[r.key] = true
		}
	}
	return keys
}

func TestTopicThatNeverGrewIsNotRefused(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	producers := map[string]func(n, count int, key string) int{
		"first partition":        func(int, int, string) int { return 0 },
		"last partition":         func(_, count int, _ string) int { return count - 1 },
		"round-robin":            func(n, count int, _ string) int { return n % count },
		"round-robin, in pairs":  func(n, count int, _ string) int { return n / 2 % count },
		"random":                 func(_, count int, _ string) int { return random.IntN(count) },
		"murmur2":                func(_, count int, key string) int { return hashPartition("murmur2", key, count) },
		"a partitioner of a key": func(_, count int, key string) int { return int(sha256.Sum256([]byte(key))[0]) % count },
	}
	for name, partitionOf := range producers {
		for _, count := range []int{2, 3, 4, 6, 12} {
			for _, keys := range []int{1, 2, 5, 7, 20, 1000} {
				for _, records := range []int{1, 2, 3, 6, 10, 20, 40, 300} {
					var topic simulatedTopic
					topic.grow(count)
					for n := range records {
						key := fmt.Sprint("order-", n%keys)
						topic.write(key, partitionOf(n, count, key))
					}
					if refused := topic.refused(); len(refused) > 0 {
						t.Errorf("%s, %d partitions, %d keys, %d records: refused %v", name, count, keys, records, refused)
					}
				}
			}
		}
	}
}

func TestMovedKeysAreRefused(t *testing.T) {
	t.Parallel()
	partitioners := map[string]func(key string, count int) int{
		"murmur2": func(key string, count int) int { return hashPartition("murmur2", key, count) },
		"fnv1a":   func(key string, count int) int { return hashPartition("fnv1a", key, count) },
		"own":     func(key string, count int) int { return int(key[len(key)-1]) % count },
	}
	for name, partitionOf := range partitioners {
		for _, sizes := range [][]int{{1, 2}, {1, 6}, {2, 3}, {2, 6}, {3, 4}, {2, 4, 8}} {
			for _, keys := range []int{3, 40} {
				var topic simulatedTopic
				for _, count := range sizes {
					topic.grow(count)
					for n := range 40 {
						key := fmt.Sprint("order-", n%keys)
						topic.write(key, partitionOf(key, count))
					}
				}
				refused := topic.refused()
				last := sizes[len(sizes)-1]
				usesAddedPartition := false
				for _, records := range topic.partitions[sizes[0]:] {
					usesAddedPartition = usesAddedPartition || len(records) > 0
				}
				for n := range keys {
					key := fmt.Sprint("order-", n)
					hasMoved := partitionOf(key, sizes[0]) != partitionOf(key, last)
					if hasMoved && usesAddedPartition && !refused[key] {
						t.Errorf("%s, sizes %v, %d keys: %s has moved, and is not refused", name, sizes, keys, key)
					}
				}
			}
		}
	}
}
