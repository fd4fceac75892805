package kafka

import (
	"encoding/hex"
	"slices"
	"strings"
	"sync"

	"github.com/ackafter/ackafter/internal/kafka/wire"
)

// notePrefix starts the metadata of a committed offset, which holds the id of the offset's topic.
const notePrefix = "topic-id="

// topicIDs tracks the ids of the source's topics, to detect a topic that was re-created under the same
// name. Its methods may be called concurrently.
type topicIDs struct {
	mu    sync.Mutex
	seen  map[string][]wire.TopicID // the current one last
	sizes map[string]int            // partitions, when the source was opened
}

func newTopicIDs() *topicIDs {
	return &topicIDs{seen: make(map[string][]wire.TopicID), sizes: make(map[string]int)}
}

// opened notes how many partitions a topic has when the source is opened.
func (t *topicIDs) opened(topic string, partitions int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sizes[topic] = partitions
}

// added reports whether a partition was added after Open, in which case all its records are newer than
// Open too.
func (t *topicIDs) added(tp topicPartition) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	size, ok := t.sizes[tp.topic]
	return ok && int(tp.id) >= size
}

// see records a topic's id from metadata, and reports whether the topic was re-created. An earlier id
// from a lagging broker does not count.
func (t *topicIDs) see(topic string, id wire.TopicID) (recreated bool) {
	if id == (wire.TopicID{}) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	seen := t.seen[topic]
	if slices.Contains(seen, id) {
		return false
	}
	t.seen[topic] = append(seen, id)
	return len(seen) > 0
}

// current returns the newest id of the topic; zero when there is none.
func (t *topicIDs) current(topic string) wire.TopicID {
	t.mu.Lock()
	defer t.mu.Unlock()
	if seen := t.seen[topic]; len(seen) > 0 {
		return seen[len(seen)-1]
	}
	return wire.TopicID{}
}

// note returns the metadata to commit with an offset of the topic.
func (t *topicIDs) note(topic string) string { return topicNote(t.current(topic)) }

// topicNote returns the commit metadata for a topic id. It is empty if the id is unknown.
func topicNote(id wire.TopicID) string {
	if id == (wire.TopicID{}) {
		return ""
	}
	return notePrefix + hex.EncodeToString(id[:])
}

// owner says whether a committed offset belongs to the current topic.
type owner int

const (
	unknown owner = iota // no note, or another client's
	ours                 // the current topic
	theirs               // a deleted topic with the same name
)

// owner interprets the metadata of a committed offset.
func (t *topicIDs) owner(topic, note string) owner {
	current := t.current(topic)
	text, ok := strings.CutPrefix(note, notePrefix)
	if !ok || current == (wire.TopicID{}) {
		return unknown
	}
	var id wire.TopicID
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(id) {
		return unknown
	}
	copy(id[:], b)
	if id == current {
		return ours
	}
	return theirs
}
