package consume

import (
	"encoding/hex"
	"slices"
	"strings"
	"sync"

	"github.com/ackafter/ackafter/internal/kafka/wire"
)

// notePrefix starts the metadata of a committed offset, which holds the id of the offset's topic.
const notePrefix = "topic-id="

// TopicIDs tracks the ids of the source's topics, to detect a topic that was re-created under the same
// name. Its methods may be called concurrently.
type TopicIDs struct {
	mu    sync.Mutex
	seen  map[string][]wire.TopicID // the current one last
	sizes map[string]int            // partitions, when the source was opened
}

// NewTopicIDs returns a TopicIDs that knows no topic.
func NewTopicIDs() *TopicIDs {
	return &TopicIDs{seen: make(map[string][]wire.TopicID), sizes: make(map[string]int)}
}

// Opened notes how many partitions a topic has when the source is opened.
func (t *TopicIDs) Opened(topic string, partitions int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sizes[topic] = partitions
}

// Added reports whether a partition was added or its topic re-created after Open, in which case all its
// records are newer than Open too.
func (t *TopicIDs) Added(tp TopicPartition) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	size, ok := t.sizes[tp.Topic]
	return ok && int(tp.ID) >= size
}

// See records a topic's id from metadata, and reports whether the topic was re-created. An earlier id
// from a lagging broker does not count.
func (t *TopicIDs) See(topic string, id wire.TopicID) (recreated bool) {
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
	if len(seen) > 0 {
		t.sizes[topic] = 0
	}
	return len(seen) > 0
}

// Forget lets See accept an earlier id again. It is for the case that the current id came from a lagging broker.
func (t *TopicIDs) Forget(topic string, id wire.TopicID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	seen := t.seen[topic]
	if i := slices.Index(seen, id); i >= 0 && i < len(seen)-1 {
		t.seen[topic] = slices.Delete(seen, i, i+1)
	}
}

// Current returns the newest id of the topic; zero when there is none.
func (t *TopicIDs) Current(topic string) wire.TopicID {
	t.mu.Lock()
	defer t.mu.Unlock()
	if seen := t.seen[topic]; len(seen) > 0 {
		return seen[len(seen)-1]
	}
	return wire.TopicID{}
}

// Note returns the metadata to commit with an offset of the topic.
func (t *TopicIDs) Note(topic string) string { return TopicNote(t.Current(topic)) }

// TopicNote returns the commit metadata for a topic id. It is empty if the id is unknown.
func TopicNote(id wire.TopicID) string {
	if id == (wire.TopicID{}) {
		return ""
	}
	return notePrefix + hex.EncodeToString(id[:])
}

// Owner says whether a committed offset belongs to the current topic.
type Owner int

// The owners.
const (
	Unknown Owner = iota // no note, or another client's
	Ours                 // the current topic
	Theirs               // a deleted topic with the same name
)

// Owner interprets the metadata of a committed offset.
func (t *TopicIDs) Owner(topic, note string) Owner {
	current := t.Current(topic)
	id := NotedID(note)
	switch {
	case id == (wire.TopicID{}) || current == (wire.TopicID{}):
		return Unknown
	case id == current:
		return Ours
	}
	return Theirs
}

// NotedID returns the topic id in the metadata of a committed offset; zero if there is none.
func NotedID(note string) wire.TopicID {
	note, _, _ = strings.Cut(note, startSuffix)
	text, ok := strings.CutPrefix(note, notePrefix)
	id, err := hex.DecodeString(text)
	if !ok || err != nil || len(id) != len(wire.TopicID{}) {
		return wire.TopicID{}
	}
	return wire.TopicID(id)
}
