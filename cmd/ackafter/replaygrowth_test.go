package main

import (
	"slices"
	"testing"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// produceKeyed writes two events for each of 20 keys, a millisecond apart.
func (r *repair) produceKeyed(log *realLog, partitionOf func(n int) int) {
	var records []kafkago.Message
	first := time.Now().Add(-time.Second)
	for n, m := range slices.Concat(r.keyed("first"), r.keyed("second")) {
		records = append(records, kafkago.Message{Key: m.Key, Value: m.Body, Time: first.Add(time.Duration(n) * time.Millisecond), Partition: partitionOf(n)})
	}
	kafkatest.Produce(r.t, log.release.Brokers, log.release.Name, records...)
}

func TestReplayOfATopicThatNeverGrew(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, partitionOf := range map[string]func(n int) int{
		"partition 0": func(int) int { return 0 },
		"round-robin": func(n int) int { return n % 3 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			log := newTopicLog(t, 3)
			r := newRepair(newLedger(onSQLite(t)))
			r.start(log.kafkaSource(), inbox.Config{})
			r.produceKeyed(log, partitionOf)
			r.wantExact(40)
			r.tryDelivery(log.args[0], log.args[1]).expect(t, exitOK)
			r.plan(log.args...).expect(t, exitOK)
		})
	}
}

// Until new ones are written, the records look like those of a producer that uses only partition 0.
func TestReplayAfterATopicOfOnePartitionGrew(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	log := newTopicLog(t, 1)
	r := newRepair(newLedger(onSQLite(t)))
	stop := r.start(log.kafkaSource(), inbox.Config{})
	r.produceKeyed(log, func(int) int { return 0 })
	r.wantExact(40)
	stop()
	kafkatest.AddPartitions(t, log.release.Brokers, log.release.Name, 3)
	r.start(log.kafkaSource(), inbox.Config{})
	r.tryDelivery(log.args[0], log.args[1]).expect(t, exitOK, "If the topic had only one partition")

	var records []kafkago.Message
	for _, m := range r.keyed("now") {
		partition := kafkago.Murmur2Balancer{}.Balance(kafkago.Message{Key: m.Key}, 0, 1, 2)
		records = append(records, kafkago.Message{Key: m.Key, Value: m.Body, Partition: partition})
	}
	kafkatest.Produce(t, log.release.Brokers, log.release.Name, records...)
	r.wantExact(60)
	r.tryDelivery(log.args[0], log.args[1]).expect(t, exitFailure, "has left partition", "--kafka-partitioner murmur2")
}
