package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
)

// A paused member keeps its place while another one joins and leaves without ever receiving. Both stay healthy and
// fetch no more than their buffers hold.
func TestRebalancesDuringAPause(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	const records = 100 // in each partition
	c := newFake(t, kfake.SeedTopics(2, "orders"))
	p := producer(t, c, kgo.ProducerBatchCompression(kgo.NoCompression()))
	for i := range int32(2 * records) {
		produce(t, p, &kgo.Record{Topic: "orders", Partition: i % 2, Value: make([]byte, 1000)})
	}
	events := newSpy()
	cfg := quick(t)
	cfg.BufferBytes, cfg.FetchBytes = 32<<10, 16<<10
	other := *cfg
	cfg.Hooks = []kafka.Hook{events}
	settled := func(s kafkasource.Source, partitions int) {
		t.Helper()
		eventually(t, "it is healthy and has stopped fetching", func() bool {
			all := s.Stats().Partitions
			for _, st := range all {
				if st.Bytes > 64<<10 {
					t.Fatalf("it has fetched too much: %+v", st)
				}
				if !st.Paused {
					return false
				}
			}
			return len(all) == partitions && s.Health() == nil
		})
	}
	first := openSource(t, c, []string{"orders"}, cfg)
	member := await(t, events.assigned).Member
	held := receive(t, first, 1)[0]

	second := openSource(t, c, []string{"orders"}, &other)
	await(t, recalled(held.Recall))
	if err := held.Nack(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	settled(first, 1)
	settled(second, 1)
	if err := second.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	settled(first, 2)
	if now := first.Stats().Member; now != member {
		t.Errorf("the member %s has become %s: it was thrown out", member, now)
	}
	ack(t, receive(t, first, 2*records)...)
	for id := range int32(2) {
		awaitCommitted(t, c, "orders", id, records)
	}
}
