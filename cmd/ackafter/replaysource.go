package main

import (
	"context"
	"slices"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/kafka"
)

// replaySource is an open source of a replay.
type replaySource struct {
	// source returns the messages that --where selects. selected is the same, with its counts.
	source   broker.Source
	selected *selectedRange
	// parts are the partitions of a Kafka range, and unread is what open transactions keep out of them.
	parts  []kafka.RangePart
	unread []unreadPart
	// cursor tracks where to resume. It is nil if the source cannot be resumed.
	cursor cursor
	// notes are warnings for the user.
	notes []string
}

func newReplaySource(b *brokers, all broker.Range, conditions []*condition) *replaySource {
	selected := newSelectedRange(b, all, conditions)
	return &replaySource{source: selected, selected: selected}
}

// check validates a whole file before it is used, and does nothing for a broker. It calls each, unless
// that is nil, for the selected messages, and adds the line to its error.
func (r *replaySource) check(ctx context.Context, each func(*broker.Message) error) error {
	file, ok := r.selected.Range.(*fileRange)
	if !ok {
		return nil
	}
	return file.scan(ctx, func(m *broker.Message) error {
		if each == nil || !r.selected.selects(m) {
			return nil
		}
		return each(m)
	})
}

// allNotes returns the notes, including those that arose while reading.
func (r *replaySource) allNotes() []string {
	var own []string
	if source, ok := r.selected.Range.(interface{ notes() []string }); ok {
		own = source.notes()
	}
	return slices.Concat(r.selected.counts.notes(), r.notes, own, r.selected.hints.notes())
}

// adapter returns the broker's own source, which has the optional interfaces.
func (r *replaySource) adapter() broker.Source {
	if queue, ok := r.selected.Range.(*queueRange); ok {
		return queue.Source
	}
	return r.selected.Range
}

// endsEarly reports whether the source returns io.EOF before the end of the requested range.
func (r *replaySource) endsEarly() bool {
	if queue, ok := r.selected.Range.(*queueRange); ok {
		return queue.full()
	}
	return len(r.unread) > 0
}

// emptyError returns the error for a source that has returned no message.
func (r *replaySource) emptyError() error {
	switch {
	case r.selected.counts.Read > 0:
		return cli.NotFound("no message in the range matches --where")
	case len(r.unread) > 0:
		return cli.NotFound("there is no message in the range that can be read yet")
	}
	return cli.NotFound("there is no message in the range")
}

// rangeReport holds the JSON fields that every command on a range has.
type rangeReport struct {
	Where  *selectionCounts `json:"where,omitempty"`
	Unread []unreadPart     `json:"unread,omitempty"`
}

func (r *replaySource) report() rangeReport {
	report := rangeReport{Unread: r.unread}
	if len(r.selected.conditions) > 0 {
		report.Where = &r.selected.counts
	}
	return report
}
