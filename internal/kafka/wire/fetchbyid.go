package wire

import (
	"context"
	"encoding/binary"
	"fmt"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
)

// A topic that is deleted and created again has the same name and reuses the offsets. A fetch by name would continue in
// the middle of the new topic, without an error. This file makes a fetch with FetchRequest.TopicID fail instead.

// fetchByIDVersion is the first version of Fetch that has topic ids instead of names. It came with Kafka 3.1.
const fetchByIDVersion = 13

// fetchVersion returns the version in which the connection sends req.
func (c *Conn) fetchVersion(req *FetchRequest) (int16, error) {
	if req.TopicID != (TopicID{}) {
		if version, err := c.versions.pick(protocol.Fetch, fetchByIDVersion, fetchByIDVersion); err == nil {
			return version, nil
		}
	}
	// Version 4 brought isolation levels, 12 the flexible encoding.
	return c.versions.pick(protocol.Fetch, 4, 11)
}

// checkTopicID follows a fetch by name, for a broker that has topic ids only in its metadata.
func (c *Conn) checkTopicID(ctx context.Context, req *FetchRequest) error {
	m, err := c.Metadata(ctx, []string{req.Topic})
	if err != nil {
		return err
	}
	topic := m.Topics[req.Topic]
	if topic.Err != nil {
		return fmt.Errorf("topic %q: %w", req.Topic, topic.Err)
	}
	if topic.ID != req.TopicID && topic.ID != (TopicID{}) {
		return fmt.Errorf("topic %q: %w", req.Topic, kafkago.InconsistentTopicID)
	}
	return nil
}

// encodeByID returns the body of the request in fetchByIDVersion.
func (q *FetchRequest) encodeByID() []byte {
	be := binary.BigEndian
	const unknown, oneElement, empty, noTags = ^uint32(0), 2, 1, 0
	b := q.encodeHead(fetchByIDVersion)
	b = append(b, oneElement)
	b = append(b, q.TopicID[:]...)
	b = append(b, oneElement)
	b = be.AppendUint32(b, uint32(q.Partition))
	b = be.AppendUint32(b, unknown) // leader epoch
	b = be.AppendUint64(b, uint64(q.Offset))
	b = be.AppendUint32(b, unknown)    // last fetched epoch
	b = be.AppendUint64(b, ^uint64(0)) // log start, for followers
	b = be.AppendUint32(b, uint32(q.MaxBytes))
	b = append(b, noTags, noTags) // of the partition and the topic
	b = append(b, empty)          // forgotten topics
	b = append(b, empty)          // rack
	return append(b, noTags)
}

// findByID reads the topics of a response in fetchByIDVersion, up to the requested partition.
func (q *FetchRequest) findByID(r *reader) (_ partitionResponse, found bool) {
	for range r.compactLength() {
		var id TopicID
		copy(id[:], r.take(len(id)))
		for range r.compactLength() {
			partition := r.int32()
			p := q.decodePartitionHead(fetchByIDVersion, r)
			for range r.compactLength() {
				p.aborted = append(p.aborted, abortedTransaction{producer: r.int64(), first: r.int64()})
				r.skipTags()
			}
			r.int32() // preferred replica
			p.batches = r.take(r.compactLength())
			r.skipTags()
			if id == q.TopicID && partition == q.Partition && r.err == nil {
				return p, true
			}
		}
		r.skipTags()
	}
	return partitionResponse{}, false
}
