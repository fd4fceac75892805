package kafka

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/kafka/consume"
)

// maxBatchRecords limits a batch, because the broker rejects the whole batch if it rejects one record.
const maxBatchRecords = 100

// batch is the records of one request.
type batch struct {
	records []kafkago.Message
	indexes []int // the index of each record's message in the call of Publish
	bytes   int
}

// newRecords converts the messages of a call of Publish.
func (c *PublisherConfig) newRecords(messages []*broker.Message) ([]kafkago.Message, error) {
	records := make([]kafkago.Message, len(messages))
	now := time.Now()
	for i, m := range messages {
		if m == nil {
			return nil, fmt.Errorf("message %d is nil", i)
		}
		stamp, created := c.timestamp(m, now)
		r := &records[i]
		r.Key = m.Key
		r.Value = m.Body
		r.Time = stamp
		for _, h := range m.Headers {
			if h.Name != consume.HeaderCreated { // A forwarded header would override this message's time.
				r.Headers = append(r.Headers, kafkago.Header{Key: h.Name, Value: h.Value})
			}
		}
		if created != nil {
			r.Headers = append(r.Headers, kafkago.Header{Key: consume.HeaderCreated, Value: created})
		}
		if recordBytes(r) > c.MaxMessageBytes {
			return nil, fmt.Errorf("message %d: %w: PublisherConfig.MaxMessageBytes allows %d bytes", i, ErrTooLarge, c.MaxMessageBytes)
		}
	}
	return records, nil
}

// recordBytes returns what a record counts towards PublisherConfig.MaxMessageBytes.
func recordBytes(r *kafkago.Message) int {
	const overhead = 22
	var buf [binary.MaxVarintLen64]byte
	varint := func(n int) int { return binary.PutVarint(buf[:], int64(n)) }
	n := overhead + len(r.Key) + len(r.Value) + varint(len(r.Headers))
	for _, h := range r.Headers {
		n += varint(len(h.Key)) + len(h.Key) + varint(len(h.Value)) + len(h.Value)
	}
	return n
}

// split returns the batches of each partition, in order. records are those of messages. Messages that need no
// particular partition avoid the failing ones.
func (c *PublisherConfig) split(messages []*broker.Message, records []kafkago.Message, partitions int, failing ...int) map[int32][]*batch {
	ids := make([]int, partitions)
	for id := range ids {
		ids[id] = id
	}
	working := slices.DeleteFunc(slices.Clone(ids), func(id int) bool { return slices.Contains(failing, id) })
	batches := make(map[int32][]*batch)
	for i, m := range messages {
		id := int32(c.choosePartition(m, ids, working)) //nolint:gosec // Kafka's ids have 32 bits.
		list := batches[id]
		size := recordBytes(&records[i])
		if n := len(list); n == 0 || len(list[n-1].records) == maxBatchRecords || list[n-1].bytes+size > c.MaxMessageBytes {
			list = append(list, new(batch))
			batches[id] = list
		}
		b := list[len(list)-1]
		b.records = append(b.records, records[i])
		b.indexes = append(b.indexes, i)
		b.bytes = b.bytes + size
	}
	return batches
}

// choosePartition returns the partition of m. working is the sorted part of all that does not fail.
func (c *PublisherConfig) choosePartition(m *broker.Message, all, working []int) int {
	key := m.Key
	if len(key) == 0 && m.Lane != "" {
		key = []byte(m.Lane)
	}
	id := c.Partitioner.Balance(kafkago.Message{Key: key}, all...)
	mayMove := key == nil || (m.Unordered && len(m.Key) == 0)
	if !mayMove || len(working) == 0 || len(working) == len(all) {
		return id
	}
	if _, works := slices.BinarySearch(working, id); works {
		return id
	}
	// Without a key, kafka-go's partitioners choose from the list. A user's may insist on its partition.
	other := c.Partitioner.Balance(kafkago.Message{}, working...)
	if _, works := slices.BinarySearch(working, other); works {
		return other
	}
	return id
}
