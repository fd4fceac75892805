package faults_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/kafka"
)

type resetEvents chan kafka.ResetError

func (c resetEvents) OnReset(_ context.Context, e kafka.ResetError) { c <- e }

// An unclean election makes a lagging follower the leader, and new records replace those that
// only the old leader had. The log grows beyond the group's offset before the consumer looks,
// so the offsets do not reveal it. The source detects it and skips no new record.
func TestUncleanElection(t *testing.T) { //nolint:paralleltest // It breaks the cluster, and the machine is small.
	cluster := servers.Kafka3(t)
	tp := kit.NewTopicOf(t, cluster.Brokers, kafkago.TopicConfig{
		// Broker 3 is there for the controllers' majority only.
		NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignments: []kafkago.ReplicaAssignment{{Partition: 0, Replicas: []int{1, 2}}},
		ConfigEntries: []kafkago.ConfigEntry{
			{ConfigName: "unclean.leader.election.enable", ConfigValue: "true"}, {ConfigName: "min.insync.replicas", ConfigValue: "1"},
		},
	})
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	publish := func(from, n int) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		p, err := kafka.OpenPublisher(ctx, cluster.Brokers, tp.Name, &kafka.PublisherConfig{PublishTimeout: time.Minute, Logger: log})
		if err != nil {
			t.Fatal(err)
		}
		var messages []*broker.Message
		for i := range n {
			messages = append(messages, &broker.Message{Key: []byte("k"), Body: fmt.Append(nil, from+i)})
		}
		if err = p.Publish(ctx, messages...); err != nil {
			t.Fatal(err)
		}
		if err := p.Close(ctx); err != nil {
			t.Fatal(err)
		}
	}
	var readers []*resetReader
	for _, kind := range kafkasource.All {
		r := &resetReader{group: tp.Name + "-" + string(kind), events: make(resetEvents, 10), seen: make(map[string]bool)}
		r.source = kit.OrFatal(kind.Open(t.Context(), cluster.Brokers, r.group, []string{tp.Name}, &kafka.Config{
			OnReset: kafka.ResetRestart, CommitInterval: 50 * time.Millisecond, Hooks: []kafka.Hook{r.events}, Logger: log,
		}))(t)
		defer func() { _ = r.source.Close(context.WithoutCancel(t.Context())) }()
		readers = append(readers, r)
	}
	consume := func(n int) {
		t.Helper()
		for _, r := range readers {
			r.receive(t, n)
			kit.Eventually(t, time.Minute, r.group+" has committed all", func() bool { return tp.Lag(r.group) == 0 })
		}
	}
	publish(0, 5)
	consume(5)
	cluster.Stop(t, 2)
	publish(5, 5) // only broker 1 has these
	consume(10)
	cluster.Kill(t, 1)
	cluster.Start(t, 2)
	publish(100, 10) // the offsets 5 to 14

	for _, r := range readers {
		select {
		case e := <-r.events:
			if e.Reason != kafka.ResetCut || e.Offset != 10 || e.End != 5 {
				t.Errorf("%s: event is %+v, want that the log was cut back from 10 to 5", r.group, e)
			}
		case <-time.After(2 * time.Minute):
			t.Errorf("%s: nothing was noticed within 2 minutes", r.group)
		}
	}
	consume(20)
	for _, r := range readers {
		if len(r.events) > 0 {
			t.Errorf("%s: another event: %+v", r.group, <-r.events)
		}
	}
}

// resetReader is a source in a group of its own.
type resetReader struct {
	group  string
	source broker.Source
	events resetEvents
	seen   map[string]bool
}

// receive acks messages until it has seen n different ones in all.
func (r *resetReader) receive(t *testing.T, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for len(r.seen) < n {
		ds, err := r.source.Receive(ctx, 100)
		if err != nil {
			t.Fatalf("%s: %d of %d messages: %v", r.group, len(r.seen), n, err)
		}
		for _, d := range ds {
			if err := d.Ack(ctx); err == nil {
				r.seen[string(d.Message.Body)] = true
			} else if !errors.Is(err, broker.ErrLost) {
				t.Fatal(err)
			}
		}
	}
}
