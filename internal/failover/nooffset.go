package failover

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
)

// This file is about partitions that the group has read before, but in which it no longer has an offset. Kafka deletes the
// offsets of a group that has been empty for offsets.retention.minutes, and those of a deleted group or topic.

const (
	checkStartedAtEnd = driver.NothingLost + ", but the Kafka group had no offset in these partitions: its offsets have expired, or " +
		"were deleted. With StartLatest the consumer has skipped the records from the checkpoint to the end of the log. " +
		"Unless you meant to skip them, have them delivered."
	checkOtherLog = driver.NothingLost + ", but the Kafka group had no offset in these partitions, although it has read " +
		"partitions of the same names before. The topic was re-created or is in another cluster, or the offsets have expired on " +
		"a broker without topic ids. With StartLatest the consumer has skipped all records that the log had. Unless you meant to " +
		"skip them, stop the consumer and move the group back with `ackafter replay rewind`."
	checkExpiredRecords = driver.NothingLost + ", but the Kafka group had no offset in %s, and Kafka had deleted the offsets " +
		"%d to %d, which follow the checkpoint. Have these records resent or replayed from an archive."

	skipAdvice = "to skip these records, stop the consumers and run kafka-consumer-groups.sh --reset-offsets --to-latest --execute for the group and the topic"
)

// skips collects the partitions that have started behind records which the consumer has not read.
type skips struct {
	atEnd, otherLog, expired driver.Loss
	rewinds                  rewinds // of atEnd
}

func (s *skips) reports(consumer string) []driver.Loss {
	s.atEnd.Checks = []string{checkStartedAtEnd}
	s.atEnd.Commands = s.rewinds.commands(consumer)
	s.otherLog.Checks = []string{checkOtherLog}
	return []driver.Loss{s.atEnd, s.otherLog, s.expired}
}

// addSkip adds a partition to a report. savedAt is the time of its last checkpoint, or zero.
func addSkip(loss *driver.Loss, source string, savedAt time.Time) {
	loss.Sources = append(loss.Sources, source)
	loss.To = time.Now()
	if loss.From.IsZero() || savedAt.Before(loss.From) {
		loss.From = savedAt
	}
}

// startedName is the name of the row which shows that the group has read a partition of this name.
func startedName(o *checkpoint.Offset) string {
	return fmt.Sprintf("%s%s group=%q", driver.StartedPrefix, o.Source, o.Group)
}

// judgeStart precedes restartPartition. If the partition has to continue at its checkpoint, it sets o.Stored to that.
func (w *Watch) judgeStart(ctx context.Context, o *checkpoint.Offset, state driver.CheckpointState, found *skips) {
	row, hasRow := state.Rows[o.Name]
	_, hasStartedBefore := state.Rows[startedName(o)]
	switch {
	case o.Start == checkpoint.AtGroupOffset, row.Position >= o.First:
	case !hasRow:
		if o.Start == checkpoint.AtLogEnd && hasStartedBefore {
			addSkip(&found.otherLog, o.Source, time.Time{})
		}
	case o.Start == checkpoint.AtLogStart:
		addSkip(&found.expired, o.Source, row.SavedAt)
		found.expired.Checks = append(found.expired.Checks, fmt.Sprintf(checkExpiredRecords, o.Source, row.Position, o.First-1))
	case w.cfg.Rewind:
		o.Stored = row.Position
		w.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: the Kafka group's offset has expired or was deleted: the partition continues at its checkpoint, not at its end",
			slog.String("source", o.Source), slog.String("group", o.Group), slog.Int64("checkpoint", row.Position), slog.Int64("end", o.Acked),
			slog.String("advice", skipAdvice))
	default:
		addSkip(&found.atEnd, o.Source, row.SavedAt)
		found.rewinds.add(o, row.Position)
	}
}
