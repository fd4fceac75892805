package wire_test

import (
	"errors"
	"slices"
	"testing"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/ackafter/ackafter/internal/kafka/wire"
)

const fetchByID = 13

func TestFetchByIDEncoding(t *testing.T) {
	t.Parallel()
	q := &wire.FetchRequest{Topic: "orders", TopicID: wire.TopicID{1, 2, 3}, Partition: 3, Offset: 4711, MaxBytes: 1 << 20, Committed: true}
	r := kmsg.NewFetchRequest()
	r.Version = fetchByID
	if err := r.ReadFrom(q.Encode(fetchByID)); err != nil {
		t.Fatal(err)
	}
	if r.IsolationLevel != 1 || r.SessionEpoch != -1 || r.Topics[0].TopicID != q.TopicID || !slices.Equal(r.AppendTo(nil), q.Encode(fetchByID)) {
		t.Errorf("%+v", r)
	}
	p := r.Topics[0].Partitions[0]
	if p.Partition != 3 || p.FetchOffset != 4711 || p.PartitionMaxBytes != 1<<20 || p.CurrentLeaderEpoch != -1 || p.LastFetchedEpoch != -1 {
		t.Errorf("%+v", p)
	}
}

func TestFetchByIDDecoding(t *testing.T) {
	t.Parallel()
	q := &wire.FetchRequest{Topic: "orders", TopicID: wire.TopicID{1}, Partition: 3, Committed: true}
	p := kmsg.NewFetchResponseTopicPartition()
	p.Partition = 3
	p.HighWatermark = 30
	p.CurrentLeader.LeaderID = 2 // a tagged field
	otherTopic := kmsg.FetchResponseTopic{TopicID: wire.TopicID{2}, Partitions: []kmsg.FetchResponseTopicPartition{p}}
	p.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{{ProducerID: 5, FirstOffset: 0}}
	p.RecordBatches = slices.Concat(batch(0, 5, transactional, nil), batch(1, 5, transactional|control, abort), batch(2, -1, 0, nil))
	r := kmsg.NewFetchResponse()
	r.Version = fetchByID
	r.Topics = []kmsg.FetchResponseTopic{otherTopic, {TopicID: q.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{p}}}

	whole := r.AppendTo(nil)
	res, err := q.Decode(fetchByID, whole)
	if err != nil || len(res.Records) != 1 || res.Records[0].Offset != 2 || res.Next != 3 || res.HighWatermark != 30 {
		t.Errorf("%+v, %v", res, err)
	}
	const trailingTags = 2 // of the topic and the response, which need not be read
	for n := range len(whole) - trailingTags {
		if _, err := q.Decode(fetchByID, whole[:n]); err == nil {
			t.Fatalf("no error with %d of %d bytes", n, len(whole))
		}
	}
	r.Topics[1].Partitions[0].ErrorCode = kerr.UnknownTopicID.Code
	if res, err := q.Decode(fetchByID, r.AppendTo(nil)); err != nil || !errors.Is(res.Err, kafkago.UnknownTopicID) || len(res.Records) > 0 {
		t.Errorf("with an error: %+v, %v", res, err)
	}
}
