package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/kafka"
)

const (
	backlogRecords = 60
	backlogBuffer  = 100 << 10
	backlogFetch   = 32 << 10
)

// openBacklog opens a source on two partitions. The first has one lane of six times its buffer.
func openBacklog(t *testing.T, cfg *kafka.Config) (kafkasource.Source, *kgo.Client) {
	t.Helper()
	c := newFake(t, kfake.SeedTopics(2, "orders"))
	p := producer(t, c, kgo.ProducerBatchCompression(kgo.NoCompression()))
	for range backlogRecords {
		produce(t, p, &kgo.Record{Topic: "orders", Value: make([]byte, 10<<10)})
	}
	cfg.BufferBytes = backlogBuffer
	cfg.FetchBytes = backlogFetch
	s := openSource(t, c, []string{"orders"}, cfg)
	eventually(t, "the buffer is full", func() bool { return s.Stats().Joined && s.Stats().Partitions[0].Bytes >= backlogBuffer })
	return s, p
}

// finishBacklog acks the records from an offset on, and checks their order and the buffer.
func finishBacklog(t *testing.T, s kafkasource.Source, from int64) {
	t.Helper()
	for want := from; want < backlogRecords; want++ {
		if n := s.Stats().Partitions[0].Bytes; n > backlogBuffer+backlogFetch {
			t.Fatalf("%d bytes are buffered", n)
		}
		d := receive(t, s, 1)[0]
		if d.Message.Position.Offset != want {
			t.Fatalf("got %s, want offset %d", d.Message.ID, want)
		}
		ack(t, d)
	}
}

func backlogIsBounded(t *testing.T) {
	t.Parallel()
	s, p := openBacklog(t, quick(t))
	produce(t, p, &kgo.Record{Topic: "orders"})
	eventually(t, "the lag grows without a fetch", func() bool { return s.Describe(t.Context()).Lag == backlogRecords+1 })
	finishBacklog(t, s, 0)
}

func stuckPartitionStopsNoOther(t *testing.T) {
	t.Parallel()
	cfg := quick(t)
	cfg.MaxAhead = 1
	s, p := openBacklog(t, cfg)
	slow := receive(t, s, 1)
	for _, r := range numbered("orders", 1, 10) {
		produce(t, p, r)
		ack(t, receive(t, s, 1)...)
	}
	ack(t, slow...)
	finishBacklog(t, s, 1)
}

func pauseIsReported(t *testing.T) {
	t.Parallel()
	events := newSpy()
	cfg := quick(t)
	cfg.Hooks = []kafka.Hook{events}
	s, _ := openBacklog(t, cfg)
	if e := await(t, events.pauses); !e.Paused || !s.Stats().Partitions[e.Partition].Paused {
		t.Errorf("event is %+v", e)
	}
	must(t, s.Health())
	finishBacklog(t, s, 0)
	if s.Stats().Partitions[0].Paused {
		t.Error("the pause has not ended")
	}
}

func backlogStopsNoLivePartition(t *testing.T) {
	t.Parallel()
	s, p := openBacklog(t, quick(t))
	produce(t, p, numbered("orders", 1, 1)...)
	eventually(t, "the live record is fetched", func() bool { return s.Stats().Partitions[1].Bytes > 0 })
}

func wideBacklogIsBounded(t *testing.T) {
	t.Parallel()
	const backlogs = 60
	c := newFake(t, kfake.SeedTopics(backlogs+1, "orders"))
	p := producer(t, c, kgo.ProducerBatchCompression(kgo.NoCompression()))
	for partition := range int32(backlogs) {
		must(t, p.ProduceSync(t.Context(), numbered("orders", partition, 200)...).FirstErr())
	}
	cfg := quick(t)
	cfg.BufferBytes = 1 << 10
	s := openSource(t, c, []string{"orders"}, cfg, kgo.FetchMaxBytes(1))
	filled := func() (n int) {
		for _, partition := range s.Stats().Partitions {
			n += min(partition.Bytes, 1)
		}
		return n
	}
	eventually(t, "several backlogs are fetched", func() bool { return filled() >= 16 })
	produce(t, p, numbered("orders", backlogs, 1)...)
	eventually(t, "the live record is fetched", func() bool { return s.Stats().Partitions[backlogs].Bytes > 0 })
	if n := filled(); n > backlogs/2 {
		t.Errorf("%d partitions hold records", n)
	}
}

func smallFetchesBoundCompressedRecords(t *testing.T) {
	t.Parallel()
	const records, size = 20, 900_000
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	p := producer(t, c, kgo.ProducerBatchCompression(kgo.GzipCompression()))
	for range records {
		produce(t, p, &kgo.Record{Topic: "orders", Value: make([]byte, size)})
	}
	s := openSource(t, c, []string{"orders"}, quick(t), kgo.FetchMaxBytes(2<<10))
	for range records {
		ack(t, receive(t, s, 1)...)
		if n := s.Stats().Partitions[0].Bytes; n > 2<<20+3*size {
			t.Fatalf("%d bytes are buffered", n)
		}
	}
}

func commitsWithoutTopicIDs(t *testing.T) {
	t.Parallel()
	versions := kversion.V2_4_0()
	versions.SetMaxKeyVersion(kmsg.OffsetCommit.Int16(), 10)
	c := newFake(t, kfake.SeedTopics(1, "orders"), kfake.MaxVersions(versions))
	produce(t, producer(t, c), numbered("orders", 0, 3)...)
	s := openSource(t, c, []string{"orders"}, quick(t))
	ack(t, receive(t, s, 3)...)
	eventually(t, "the offset is committed", func() bool { return s.Stats().Partitions[0].Committed == 3 })
}
