package bench

import (
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/outbox"
)

const (
	destination = "orders"
	// loadChunk is how many messages one transaction adds to a backlog.
	loadChunk = 1024
)

// backlog generates order events in chunks. Unless oneKey is set, about 95% of their keys are distinct.
func backlog(messages int, oneKey bool) iter.Seq[[]outbox.Message] {
	return func(yield func([]outbox.Message) bool) {
		r := rand.New(rand.NewPCG(seed, 0))
		for left := messages; left > 0; left -= loadChunk {
			chunk := make([]outbox.Message, min(left, loadChunk))
			for i := range chunk {
				key := fmt.Appendf(nil, "%016x%016x", r.Uint64(), r.Uint64())
				if oneKey {
					key = []byte("the only key")
				} else if i > 0 && r.IntN(20) == 0 {
					key = chunk[r.IntN(i)].Key
				}
				body := fmt.Appendf(nil, `{"orderId":%q,"eventType":"paid","amount":%d,"customer":%d,"note":"`, key, r.IntN(1e5), r.IntN(1e6))
				for len(body) < bodySize-2 {
					body = append(body, byte('a'+r.IntN(26)))
				}
				chunk[i] = outbox.Message{
					Destination: destination, Key: key, Body: append(body, `"}`...),
					Headers: broker.Headers{{Name: "content-type", Value: []byte("application/json")}},
				}
			}
			if !yield(chunk) {
				return
			}
		}
	}
}

// makeReadyTopic makes a topic and writes a message without headers to each partition, so that no
// relay waits for a leader.
func (b *outboxBench) makeReadyTopic(ctx context.Context) (*topic, error) {
	t, err := makeEmptyTopic(ctx, b.brokers, "bench-outbox-"+randomName())
	if err != nil {
		return nil, err
	}
	first := make([]kafka.Message, partitions)
	for p := range first {
		first[p].WriterData = p
	}
	if err := t.produce(ctx, first); err != nil {
		t.remove(ctx)
		return nil, err
	}
	return t, nil
}

// requireIDs reads the topic, and returns an error unless a header has want distinct values.
func (t *topic) requireIDs(ctx context.Context, header string, want int) error {
	ids := make(map[string]struct{}, want)
	var closing sync.WaitGroup
	defer closing.Wait()
	for p := range partitions {
		reader := kafka.NewReader(kafka.ReaderConfig{
			Brokers: t.brokers, Topic: t.name, Partition: p, MaxBytes: 8 << 20, MaxWait: 100 * time.Millisecond, ReadLagInterval: -1,
		})
		left, err := reader.ReadLag(ctx)
		for ; err == nil && left > 0; left-- {
			var m kafka.Message
			m, err = reader.ReadMessage(ctx)
			if i := slices.IndexFunc(m.Headers, func(h kafka.Header) bool { return h.Key == header }); i >= 0 && len(m.Value) == bodySize {
				ids[string(m.Headers[i].Value)] = struct{}{}
			}
		}
		closing.Go(func() { _ = reader.Close() }) // It waits for a fetch.
		if err != nil {
			return fmt.Errorf("read partition %d of %s: %w", p, t.name, err)
		}
	}
	if len(ids) != want {
		return fmt.Errorf("the topic has %d of %d messages", len(ids), want)
	}
	return nil
}
