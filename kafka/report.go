package kafka

import (
	"context"
	"log/slog"
	"time"

	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/kafka/consume"
)

// assigned reports that the generation has read its offsets and starts to fetch.
func (gen *generation) assigned(ctx context.Context) {
	gen.src.mu.Lock()
	gen.src.joined = true
	gen.src.groupErr = nil
	gen.src.commitErr = nil
	gen.src.mu.Unlock()
	e := AssignedEvent{Generation: gen.id.generation, Member: gen.id.member, Partitions: gen.names()}
	gen.src.log.InfoContext(ctx, "kafka: partitions assigned", "generation", e.Generation, "partitions", partitionNames(e.Partitions))
	adapter.Emit(gen.src.cfg.Hooks, OnAssigned.OnAssigned, e)
}

// revoked reports the end of the generation. err is that of its last commit.
func (gen *generation) revoked(ctx context.Context, lost int, drain time.Duration, err error) {
	gen.src.mu.Lock()
	gen.src.flushErr = err
	gen.src.mu.Unlock()
	gen.src.counters.lost.Add(int64(lost))
	e := RevokedEvent{Generation: gen.id.generation, Partitions: gen.names(), Lost: lost, Drain: drain, Err: err}
	level := slog.LevelInfo
	args := []any{"generation", e.Generation, "partitions", partitionNames(e.Partitions), "lost", lost, "drain", drain.Round(time.Millisecond)}
	if err != nil {
		level = slog.LevelWarn
		args = append(args, "error", err)
	}
	gen.src.log.Log(ctx, level, "kafka: partitions revoked", args...)
	adapter.Emit(gen.src.cfg.Hooks, OnRevoked.OnRevoked, e)
}

func (gen *generation) names() []TopicPartition {
	names := make([]TopicPartition, len(gen.inflight.Partitions))
	for i, p := range gen.inflight.Partitions {
		names[i] = TopicPartition{Topic: p.Topic, Partition: p.ID}
	}
	return names
}

func partitionNames(tps []TopicPartition) []string {
	names := make([]string, len(tps))
	for i, tp := range tps {
		names[i] = topicPartition{Topic: tp.Topic, ID: tp.Partition}.String()
	}
	return names
}

// reset reports an invalid offset and applies Config.OnReset. It returns true if the partition
// restarts, and false if the source has failed.
func (s *Source) reset(ctx context.Context, e ResetError) bool {
	s.counters.resets.Add(1)
	s.incident.Record(&e)
	s.log.ErrorContext(ctx, "kafka: an offset is no longer valid", "reason", e.Reason, "topic", e.Topic, "partition", e.Partition, "offset", e.Offset, "end", e.End)
	adapter.Emit(s.cfg.Hooks, OnReset.OnReset, e)
	if s.cfg.OnReset == ResetStop {
		s.life.Fail(&e)
		return false
	}
	return true
}

// staleAck reports an ack or nack of a lost delivery.
func (s *Source) staleAck(r *consume.Record) {
	s.counters.staleAcks.Add(1)
	e := StaleAckEvent{Topic: r.Part.Topic, Partition: r.Part.ID, Offset: r.Message.Position.Offset}
	if n := s.staleLog.Note(time.Now()); n > 0 {
		s.log.Info("kafka: acks came too late and were dropped; their messages will be redelivered",
			"count", n, "partition", r.Part.TopicPartition.String(), "offset", e.Offset)
	}
	adapter.Emit(s.cfg.Hooks, OnStaleAck.OnStaleAck, e)
}

// reconnected reports a success after failures.
func (s *Source) reconnected(ctx context.Context, t *adapter.RetryLog, what string) {
	e := ReconnectedEvent{What: what, Attempts: t.Failures(), After: t.Duration()}
	t.Succeeded(ctx)
	adapter.Emit(s.cfg.Hooks, OnReconnected.OnReconnected, e)
}

// commitFailed reports a failed commit.
func (gen *generation) commitFailed(attempt int, err error) {
	gen.src.mu.Lock()
	gen.src.commitErr = err
	gen.src.mu.Unlock()
	gen.src.counters.commitErrors.Add(1)
	gen.commits.Failed(context.Background(), err)
	adapter.Emit(gen.src.cfg.Hooks, OnCommitError.OnCommitError, CommitErrorEvent{Attempt: attempt, Err: err})
}

// commitSucceeded clears the last commit error.
func (gen *generation) commitSucceeded() {
	gen.src.counters.commits.Add(1)
	gen.commits.Succeeded(context.Background())
	gen.src.mu.Lock()
	gen.src.commitErr = nil
	gen.src.mu.Unlock()
}
