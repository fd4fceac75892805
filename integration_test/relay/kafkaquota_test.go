package relay_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
)

func TestKafkaProducerQuota(t *testing.T) {
	t.Parallel()
	// The full form is throttled for longer than any timeout.
	n, rate := testenv.Size(130, 600), float64(100<<10)
	tp := kit.NewTopic(t, servers.Kafka(t), 3)
	tp.SetQuota(tp.Name, "producer_byte_rate", rate)
	r := newOutboxRig(t)
	p, err := kafka.OpenPublisher(t.Context(), tp.Brokers, tp.Name, &kafka.PublisherConfig{ClientID: tp.Name, Logger: testenv.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	r.closeAtEnd(p)
	var messages []outbox.Message
	for i := range n {
		messages = append(messages, outbox.Message{Destination: rigDestination, Key: []byte(strconv.Itoa(i % (n - 5))), Body: make([]byte, 10_000)})
	}
	r.commit(messages...)
	r.run(p)
	warnings := map[string]bool{}
	kit.Eventually(t, 3*time.Minute, "the outbox is empty", func() bool {
		for _, w := range r.box.Health().Warnings() {
			warnings[w] = true
		}
		rows := r.list()
		for _, row := range rows {
			if row.Attempts > 0 {
				t.Fatalf("a message was refused: %s", row.Error)
			}
		}
		return len(rows) == 0
	})
	if got := tp.Records(); got != int64(n) {
		t.Errorf("the topic has %d records, want %d", got, n)
	}
	// On a slow machine, the short form can stay within the quota.
	if warnings[`publishing to "events" fails`] || testenv.Full() && !warnings[`the broker throttles publishing to "events": raise its quota`] {
		t.Errorf("warnings: %v", warnings)
	}
}

func TestFranzConsumerQuota(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	t.Run(string(kafkasource.Franz), TestKafkaConsumerQuota)
}

func TestKafkaConsumerQuota(t *testing.T) {
	t.Parallel()
	n := testenv.Size(130, 200)
	tp := kit.NewTopic(t, servers.Kafka(t), 3)
	body := []byte(strings.Repeat("x", 100_000))
	if err := (&outboxRig{T: t}).openKafka(tp).Publish(t.Context(), slices.Repeat([]*broker.Message{{Body: body}}, n)...); err != nil {
		t.Fatal(err)
	}
	tp.SetQuota(tp.Name, "consumer_byte_rate", 1<<20)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	source, err := kafkasource.Of(t).Open(ctx, tp.Brokers, tp.Name, []string{tp.Name}, &kafka.Config{ClientID: tp.Name, Logger: testenv.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close(ctx)
	for got := 0; got < n; {
		ds, err := source.Receive(ctx, n)
		if err != nil {
			t.Fatal(err)
		}
		if err := source.Health(); err != nil {
			t.Fatal(err)
		}
		for _, d := range ds {
			if got++; d.Ack(ctx) != nil {
				t.Fatal("a delivery was lost")
			}
		}
	}
	if stats := source.Stats(); stats.FetchErrors > 0 {
		t.Errorf("stats: %+v", stats)
	}
	if !testenv.Full() {
		return
	}
	if !source.Throttled() {
		t.Error("the source does not report the quota")
	}

	if kafkasource.Of(t) != kafkasource.KafkaGo {
		return
	}
	// A range must not take empty responses for the end of the log.
	all, err := kafka.OpenRange(ctx, tp.Brokers, tp.Name, nil, &kafka.Config{ClientID: tp.Name, Logger: testenv.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer all.Close(ctx)
	got := 0
	for err == nil {
		var ds []*broker.Delivery
		ds, err = all.Receive(ctx, n)
		got += len(ds)
	}
	if !errors.Is(err, io.EOF) || got != n {
		t.Errorf("the range had %d of %d records, and then %v", got, n, err)
	}
}
