package rabbitmq

import (
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Stream says where a source begins in a stream.
//
// The broker stores no offset for AMQP 0.9.1 consumers. After a reconnect, the source continues at the
// first unacked message. A new source begins at Start. To continue across restarts, save Source.Position
// and use StreamOffset. Alternatively, read the stream again: the inbox recognises handled messages by
// their keys. Acks only let the broker send more, and remove nothing.
type Stream struct {
	// Start says where to begin. Default StreamFirst.
	Start StreamStart
	// Offset is where to begin with StreamOffset.
	Offset int64
	// Time is where StreamTimestamp begins. The broker starts with the chunk written at that time, so
	// slightly older messages may arrive too.
	Time time.Time
}

// StreamStart says where a source begins in a stream.
type StreamStart int

// Where to begin.
const (
	// StreamFirst begins with the oldest message that the stream has.
	StreamFirst StreamStart = iota
	// StreamLast begins with the last chunk that was written.
	StreamLast
	// StreamNext begins with the next message that is written.
	StreamNext
	// StreamOffset begins at an offset, or at the next existing offset after it.
	StreamOffset
	// StreamTimestamp begins at a time.
	StreamTimestamp
)

func (s *Stream) validate() error {
	switch {
	case s == nil:
		return nil
	case s.Start < StreamFirst || s.Start > StreamTimestamp:
		return pkg.ConfigError("Stream.Start", int(s.Start), "is not one of StreamFirst, StreamLast, StreamNext, StreamOffset, StreamTimestamp")
	case s.Offset < 0:
		return pkg.ConfigError("Stream.Offset", s.Offset, "must not be negative")
	case s.Offset > 0 && s.Start != StreamOffset:
		return pkg.ConfigError("Stream.Offset", s.Offset, "is for Start: StreamOffset only")
	case s.Start == StreamTimestamp && s.Time.IsZero():
		return pkg.ConfigError("Stream.Time", s.Time, "must be set for Start: StreamTimestamp")
	case s.Start != StreamTimestamp && !s.Time.IsZero():
		return pkg.ConfigError("Stream.Time", s.Time, "is for Start: StreamTimestamp only")
	}
	return nil
}

// arguments returns a consumer's arguments. next is the offset to continue at, or -1 if nothing was read
// yet. since is when the source's first consumer started, or zero if this is the first.
func (s *Stream) arguments(next int64, since time.Time) amqp.Table {
	const name = "x-stream-offset"
	switch {
	case s == nil:
		return nil
	case next >= 0:
		return amqp.Table{name: next}
	case s.Start == StreamOffset:
		return amqp.Table{name: s.Offset}
	case s.Start == StreamTimestamp:
		return amqp.Table{name: s.Time}
	case s.Start == StreamFirst:
		return amqp.Table{name: "first"}
	case !since.IsZero():
		// What was written since then must not be skipped.
		return amqp.Table{name: since}
	case s.Start == StreamLast:
		return amqp.Table{name: "last"}
	}
	return amqp.Table{name: "next"}
}

// streamID names a message of a stream: "events/4711".
func streamID(queue string, offset int64) string { return fmt.Sprintf("%s/%d", queue, offset) }
