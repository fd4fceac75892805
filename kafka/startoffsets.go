package kafka

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/internal/retry"
)

// prepare returns where each partition starts. It retries until ctx is canceled.
func (gen *generation) prepare(ctx context.Context) ([]start, error) {
	tps := make([]topicPartition, len(gen.inflight.Partitions))
	for i, p := range gen.inflight.Partitions {
		tps[i] = p.TopicPartition
	}
	wait := retry.Backoff{Most: gen.src.cfg.MaxBackoff}
	retries := newRetryLog(gen.src.log, "read the group's offsets")
	var foreign []time.Time // times of consecutive checks that found offsets of a deleted topic
	for {
		starts, err := gen.lookUp(ctx, tps)
		if err == nil && slices.ContainsFunc(starts, func(s start) bool { return s.foreign }) {
			// A lagging broker may report an old topic id.
			foreign = append(foreign, time.Now())
			if len(foreign) < consume.EndChecks || time.Since(foreign[0]) < consume.EndConfirm {
				err = errors.New("the offsets may belong to a topic that was re-created")
			}
		}
		if err == nil {
			retries.Succeeded(ctx)
			return starts, gen.resetForeign(ctx, tps, starts)
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		retries.Failed(ctx, err)
		gen.src.setGroupError(err)
		if retries.Duration() > consume.AccessGrace {
			if denied := gen.src.forbidden(ctx, err); denied != nil {
				gen.src.life.Fail(denied)
			}
		}
		if !wait.Sleep(ctx) {
			return nil, ctx.Err()
		}
	}
}

func (gen *generation) lookUp(ctx context.Context, tps []topicPartition) ([]start, error) {
	m, err := gen.src.cluster.metadata(ctx, time.Now())
	if err != nil {
		return nil, err
	}
	for _, name := range gen.src.topics {
		topic := m.Topics[name]
		if topic.Err == nil && gen.src.ids.See(name, topic.ID) {
			gen.recreated = append(gen.recreated, name)
		}
	}
	if len(tps) == 0 {
		return nil, nil
	}
	committed, err := gen.src.coordinator.committed(ctx, tps)
	if err != nil {
		return nil, err
	}
	starts := make([]start, len(tps))
	for i, tp := range tps {
		c := committed[tp]
		starts[i] = start{committed: c.offset, epoch: c.epoch, metadata: c.note, topicID: gen.src.ids.Current(tp.Topic)}
		switch gen.src.ids.Owner(tp.Topic, c.note) {
		case consume.Ours:
			starts[i].ours = true
		case consume.Theirs:
			starts[i].foreign = c.offset >= 0
		case consume.Unknown:
			starts[i].foreign = slices.Contains(gen.recreated, tp.Topic)
		}
	}
	return starts, nil
}

// resetForeign reports the committed offsets that belong to a deleted topic of the same name.
func (gen *generation) resetForeign(ctx context.Context, tps []topicPartition, starts []start) error {
	for i, s := range starts {
		if !s.foreign {
			continue
		}
		e := ResetError{Topic: tps[i].Topic, Partition: tps[i].ID, Reason: ResetRecreated, Offset: s.committed, End: -1}
		if !gen.src.reset(ctx, e) {
			return errStopped
		}
	}
	return nil
}
