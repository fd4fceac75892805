package kafka

import (
	"context"
	"errors"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/internal/kafka/wire"
)

// deletedChecks is how many consecutive checks must miss a topic before it counts as deleted. A
// broker that just started may not know it yet.
const deletedChecks = 2

// watcher detects deleted, re-created and resized topics during a generation.
type watcher struct {
	src        *Source
	gen        *generation
	partitions map[string]int // when the generation began
	unknown    map[string]int // consecutive checks that missed each topic
}

// run checks the topics until ctx ends. It returns true if a topic's partition count has changed, so
// that the member must rejoin the group.
func (w *watcher) run(ctx context.Context) bool {
	t := time.NewTicker(w.src.cfg.WatchInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-t.C:
		}
		m, err := w.src.cluster.metadata(ctx, time.Now())
		if err != nil {
			w.src.log.DebugContext(ctx, "kafka: reading topic metadata failed", "error", err)
			continue
		}
		rejoin := false
		for _, name := range w.src.topics {
			if w.check(ctx, name, m.Topics[name]) {
				rejoin = true
			}
		}
		if rejoin {
			return true
		}
	}
}

// check compares a topic with its state at the start of the generation.
func (w *watcher) check(ctx context.Context, name string, topic wire.Topic) (rejoin bool) {
	if errors.Is(topic.Err, kafkago.UnknownTopicOrPartition) {
		w.unknown[name]++
		if w.unknown[name] == deletedChecks {
			w.gen.inflight.SetGone(name, true)
			w.src.reset(ctx, ResetError{Topic: name, Partition: -1, Reason: ResetDeleted, Offset: -1, End: -1})
		}
		return false
	}
	if topic.Err != nil {
		return false
	}
	w.unknown[name] = 0
	w.gen.inflight.SetGone(name, false)
	if w.src.ids.See(name, topic.ID) {
		if !w.src.reset(ctx, ResetError{Topic: name, Partition: -1, Reason: ResetRecreated, Offset: -1, End: -1}) {
			return false
		}
		w.gen.restart(name)
	}
	if n := len(topic.Leaders); n != w.partitions[name] {
		w.src.log.InfoContext(ctx, "kafka: the topic's partitions have changed; rejoining the group",
			"topic", name, "before", w.partitions[name], "now", n)
		return true
	}
	return false
}
