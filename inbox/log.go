package inbox

import (
	"context"
	"errors"
	"log/slog"

	"github.com/ackafter/ackafter/internal/column"
)

func (c *Consumer[Tx]) logOutcome(ctx context.Context, t *task, e OutcomeEvent) {
	level := slog.LevelInfo
	switch e.Outcome {
	case Filtered:
		level = slog.LevelDebug // Most of a topic may be filtered out.
	case Conflict, OutsideWindow:
		level = slog.LevelWarn
	case Dead:
		if e.Reason != "" { // Otherwise it is a duplicate of a dead letter.
			level = slog.LevelError
		}
	}
	if !c.cfg.Logger.Enabled(ctx, level) {
		return
	}
	attrs := append(c.attrs(t),
		slog.String("outcome", string(e.Outcome)),
		slog.Int("attempt", e.Attempt),
		slog.Duration("duration", e.Duration))
	if t.result.skipped != "" {
		attrs = append(attrs, slog.String("skipped", t.result.skipped))
	}
	if e.Reason != "" {
		attrs = append(attrs, slog.String("reason", string(e.Reason)))
	}
	if e.Err != nil && !t.result.retried() { // onRetry has logged that one.
		attrs = append(attrs, errorAttrs(e.Err)...)
	}
	if h := e.Behind; h != nil {
		attrs = append(attrs, slog.Group("horizon", slog.String("source", h.Source), slog.String("position", h.Position.String()), slog.Time("event_time", h.EventTime)))
	}
	if t.result.first != nil {
		attrs = append(attrs, slog.Time("first_handled", t.result.first.ProcessedAt))
	}
	c.cfg.Logger.LogAttrs(ctx, level, "inbox: message", attrs...)
}

// errorAttrs returns the attributes of an error, with the stack if it is a panic.
func errorAttrs(err error) []slog.Attr {
	attrs := []slog.Attr{slog.Any("error", err)}
	var panicked *PanicError
	if errors.As(err, &panicked) && len(panicked.Stack) > 0 {
		attrs = append(attrs, slog.String("stack", string(panicked.Stack)))
	}
	return attrs
}

// logNotHandled logs a message that Process did not handle.
func (c *Consumer[Tx]) logNotHandled(ctx context.Context, t *task, err error) {
	c.health.failed(c.errorKind(err))
	if c.cfg.Logger.Enabled(ctx, slog.LevelWarn) {
		c.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "inbox: message not handled", append(c.attrs(t), errorAttrs(err)...)...)
	}
}

// maxLogged limits a broker's message id in a log line, in bytes. The stores have the same limit.
const maxLogged = 1024

// attrs returns the attributes that identify a message.
func (c *Consumer[Tx]) attrs(t *task) []slog.Attr {
	attrs := make([]slog.Attr, 0, 12)
	attrs = append(attrs,
		slog.String("consumer", c.name),
		slog.String("key", column.Key(t.storedKey())), // The stored form shortens a long key.
		slog.String("message_id", column.Text(t.message.ID, maxLogged)),
		slog.String("source", t.message.Source))
	if t.message.Position.Known {
		attrs = append(attrs, slog.Int64("position", t.message.Position.Offset))
	}
	if t.claim.Tenant != "" {
		attrs = append(attrs, slog.String("tenant", t.claim.Tenant))
	}
	if t.claim.TraceID != "" {
		attrs = append(attrs, slog.String("trace_id", t.claim.TraceID))
	}
	return attrs
}
