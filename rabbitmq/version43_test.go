package rabbitmq_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/ackafter/ackafter/rabbitmq"
)

// These tests use the fake broker for behaviour that RabbitMQ has from 4.3 on.

func onFakeBroker(t *testing.T, bodies ...string) (*fakeBroker, *lab) {
	t.Helper()
	b, err := newFakeBroker(bodies...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.close)
	return b, &lab{TB: t, url: b.url(), queue: b.queue}
}

func TestConsumerTimeoutByCancel(t *testing.T) {
	t.Parallel()
	b, l := onFakeBroker(t, "1", "2", "3")
	seen := newEvents()
	held := l.receive(l.open(&rabbitmq.Config{Hooks: []rabbitmq.Hook{seen}}), 2)
	l.ack(held[1])
	b.mu.Lock()
	b.consumer.send(b.consumer.channel, basicCancel, shortString(b.consumer.tag), []byte{1})
	b.mu.Unlock()
	if ended := next(l, seen.ended); !ended.AckTimeout || ended.Lost != 1 || held[0].Context().Err() == nil {
		t.Errorf("the epoch ended with %+v", ended)
	}
	next(l, seen.consuming)
	next(l, seen.consuming)
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Equal(b.nacked, []uint64{1, 3}) || b.acked != 1 {
		t.Errorf("nacked %v and acked %d: closing the channel charged the others a delivery", b.nacked, b.acked)
	}
}

func TestTransientQueueIsRefused(t *testing.T) {
	t.Parallel()
	b, _ := onFakeBroker(t)
	cfg := &rabbitmq.Config{Declare: &rabbitmq.Declare{Type: rabbitmq.QueueClassic, Transient: true}, Logger: quiet()}
	if _, err := rabbitmq.Open(t.Context(), []string{b.url()}, b.queue, cfg); !errors.Is(err, rabbitmq.ErrUnsupported) {
		t.Errorf("Open: %v", err)
	}
}

func TestAttemptCountsAllDeliveries(t *testing.T) {
	t.Parallel()
	b, l := onFakeBroker(t, "1")
	const hasHeaders = 0x2000
	table := slices.Concat(shortString("x-acquired-count"), []byte("l"), longLong(4), shortString("x-delivery-count"), []byte("l"), longLong(1))
	b.mu.Lock()
	b.properties = slices.Concat(short(hasHeaders), longString(string(table)))
	b.mu.Unlock()
	if d := l.receive(l.open(&rabbitmq.Config{}), 1)[0]; d.Attempt != 5 {
		t.Errorf("attempt %d, want 5", d.Attempt)
	}
}
