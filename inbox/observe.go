package inbox

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox/internal/column"
)

// observe reports the outcome of a message to the health tracker, the log and the hooks.
func (c *Consumer[Tx]) observe(ctx context.Context, t *task) {
	c.health.finished(t.result.outcome != WasParked && t.result.outcome != Dead && t.result.outcome != Filtered)
	c.health.noteOutcome(t)
	if !t.postponedAt.IsZero() && t.result.finished() {
		c.health.postponed.forget(t.claim.Key)
	}
	if t.result.err != nil {
		c.health.failed(c.errorKind(t.result.err))
	}
	e := OutcomeEvent{
		Consumer:   c.name,
		Tenant:     t.claim.Tenant,
		MessageKey: t.claim.MessageKey,
		Message:    t.message,
		Outcome:    t.result.outcome,
		Duration:   time.Since(t.start),
		TraceID:    t.claim.TraceID,
		Reason:     t.result.reason,
		Skipped:    t.result.skipped,
		Err:        t.result.err,
	}
	c.health.ignored.note(ctx, c.cfg.Logger, &e)
	switch t.result.outcome {
	case FirstAttempt:
		c.health.outside.Note(t.claim.Source, false)
		e.Unplaced = c.cfg.Retention > 0 && !t.claim.Position.Known && t.claim.EventTime.IsZero()
		if e.Unplaced {
			c.unplaced.Add(1)
		}
		e.Behind = t.behind
	case OutsideWindow:
		c.health.outside.Note(t.claim.Source, true)
		e.Behind = t.behind
	}
	switch {
	case t.result.outcome == Dead, t.result.reason == ReasonFailed:
		e.Attempt = t.failures
	case t.result.ran, t.result.reason == ReasonPostponed:
		e.Attempt = t.failures + 1
	}
	c.logOutcome(ctx, t, e)
	notify(ctx, c.cfg.Hooks, OnOutcome.OnOutcome, e)
}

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

func (c *Consumer[Tx]) onRetry(ctx context.Context, t *task, counted bool, delay time.Duration, err error) {
	c.health.failed(c.errorKind(err))
	attempt := t.failures
	if !counted {
		attempt++
	}
	c.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "inbox: attempt failed", append(append(c.attrs(t),
		slog.Int("attempt", attempt),
		slog.Bool("counted", counted),
		slog.Duration("retry_in", delay)), errorAttrs(err)...)...)
	e := RetryEvent{
		Consumer: c.name, Tenant: t.claim.Tenant, MessageKey: t.claim.MessageKey, Message: t.message,
		Attempt: attempt, Delay: delay, Counted: counted, Err: err,
	}
	notify(ctx, c.cfg.Hooks, OnRetry.OnRetry, e)
}

func (c *Consumer[Tx]) onPause(cause error, length time.Duration) {
	if cause != nil {
		c.health.failed(KindUnavailable)
	}
	notify(c.health.runContext(), c.cfg.Hooks, OnPause.OnPause, PauseEvent{Consumer: c.name, Paused: cause != nil, Err: cause, For: length})
}

// notify calls method on the hooks that implement H, with a context that never ends.
func notify[H Hook, Event any](ctx context.Context, hooks []Hook, method func(H, context.Context, Event), e Event) {
	for _, hook := range hooks {
		if h, ok := hook.(H); ok {
			if ctx.Done() != nil {
				ctx = context.WithoutCancel(ctx)
			}
			method(h, ctx, e)
		}
	}
}

// onHandle calls the OnHandle hooks. It returns the handler's context, and the functions to call
// after the run.
func (c *Consumer[Tx]) onHandle(ctx context.Context, ms []*Message) (run context.Context, ends handleEnds) {
	for _, h := range c.cfg.Hooks {
		h, ok := h.(OnHandle)
		if !ok {
			continue
		}
		derived, end := h.OnHandle(ctx, HandleEvent{Consumer: c.name, Messages: ms})
		if derived != nil {
			ctx = derived
		}
		if end != nil {
			ends = append(ends, end)
		}
	}
	return ctx, ends
}

type handleEnds []func(err error)

func (ends handleEnds) call(err error) {
	for _, end := range slices.Backward(ends) {
		end(err)
	}
}
