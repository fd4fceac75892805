package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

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
