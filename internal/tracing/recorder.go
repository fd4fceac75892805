package tracing

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// Recorder lists the operations of an inboxotel.Telemetry that only this module's packages use. Its methods may be
// called concurrently.
type Recorder interface {
	// TraceHeaders returns the span and the baggage of ctx as headers.
	TraceHeaders(ctx context.Context) broker.Headers

	// NoteSource records the description of a source that a consumer is about to read.
	NoteSource(consumer string, source broker.Description)

	// Create records a span for the creation of an outbox message, and returns that span's headers, or nil. The span
	// continues the trace in headers. If headers has a link instead, the span starts a new trace with that link.
	Create(ctx context.Context, destination, id string, headers broker.Headers) broker.Headers

	// Send is called before an attempt to publish. It returns the context for the publisher, and a function to call
	// once afterwards.
	Send(ctx context.Context, e SendEvent) (context.Context, func(SendResult))

	// WatchSchedules reports for each schedule how long its next slot has been due, until stop is called. overdue is called at
	// each collection of metrics.
	WatchSchedules(overdue func() map[string]time.Duration) (stop func() error, err error)
}

// SendEvent is an attempt of a relay to publish.
type SendEvent struct {
	// Destination is the outbox's name for the destination. Endpoint is the publisher's name for it, as in
	// "kafka:orders", or empty if that is unknown.
	Destination, Endpoint string
	Messages              []*broker.Message
}

// SendResult counts the messages of a SendEvent by their result. Err is the cause of the failures.
type SendResult struct {
	Confirmed, Rejected, Failed int
	Err                         error
}

// Holder is a value that has a Recorder. *inboxotel.Telemetry implements it by embedding a Handle.
type Holder interface{ recorder() Recorder }

// Handle makes the type that embeds it a Holder, without adding an exported method.
type Handle struct{ r Recorder }

// NewHandle returns the Handle of a Recorder.
func NewHandle(r Recorder) Handle { return Handle{r} }

func (h *Handle) recorder() Recorder { return h.r }

// Of returns the Recorder of the first candidate that is a Holder, or nil.
func Of[T any](candidates ...T) Recorder {
	for _, c := range candidates {
		if h, ok := any(c).(Holder); ok {
			return h.recorder()
		}
	}
	return nil
}
