package inbox

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// Hook observes a consumer. It implements one or more of this package's On... interfaces, and New
// rejects a hook that implements none. A method with the wrong signature is ignored, so let the
// compiler check it: var _ inbox.OnOutcome = metrics{}. Adapters have their own hook types, some
// with the same names.
//
// The consumer calls hooks concurrently. They must return quickly, must not panic, and must not change the messages
// that they get.
type Hook any

// HandleEvent describes a run of the handler that is about to start.
type HandleEvent struct {
	Consumer string
	// Messages is the handler's message, or the set of a bulk handler. Do not read them after
	// OnHandle has returned.
	Messages []*Message
}

// OnHandle is called before every run of the handler, in the order of Config.Hooks.
type OnHandle interface {
	// OnHandle returns the handler's context, which must be derived from ctx, and a function that
	// is called once after the run, in reverse order of the hooks. Both may be nil.
	//
	// err is nil if the handler succeeded or returned Skip; the transaction can still fail, and
	// the message then runs again. Otherwise err says why the run was rolled back: the handler's
	// error, a *PanicError, ErrHandlerTimeout, ErrSwallowed, ErrYielded, or a stop. OnRetry and
	// OnOutcome say whether it used an attempt. An abandoned handler may still be running. A run
	// with queued writes (see inboxpgx.Queue) ends when the database has responded to them.
	OnHandle(ctx context.Context, e HandleEvent) (run context.Context, ended func(err error))
}

// OutcomeEvent describes a message that Run has acked, or that Process or Park has finished. Under ConflictFail, Run also
// reports the conflict that stops it, without an ack. A conflict that Process returns and Park then stores has two events:
// Conflict, and Dead with ReasonConflict.
type OutcomeEvent struct {
	Consumer   string
	Tenant     string
	MessageKey string
	Message    *broker.Message
	Outcome    Outcome
	// FromParked means that the message comes from the parked table, where it was stored for a later run, and not from a
	// broker or a caller. Its delivery has had an outcome before, unless an operator's replay has stored it.
	FromParked bool
	// Attempt is the number of the handler's last run, or 0 if it did not run.
	Attempt int
	// Duration is the time from the start of the message's transaction to its ack.
	Duration time.Duration
	// TraceID is the W3C trace id of the message; empty when it has none.
	TraceID string
	// Reason is set if this delivery was parked or became a dead letter, which is also possible
	// with Conflict and OutsideWindow. It is empty for a duplicate of a parked message.
	Reason Reason
	// Behind is set if the message's key may have been purged, and says how far the purge has deleted keys. It is set for
	// OutsideWindow, and for a message that ran under OutsideWindowProcess.
	Behind *Horizon
	// Unplaced means that the handled message had neither a position nor an event time. If it
	// comes again after its key has expired, it runs again.
	Unplaced bool
	// Skipped is the reason if the handler returned Skip. The outcome is then FirstAttempt.
	Skipped string
	// Err is the last error of a message that failed and was parked or became a dead letter.
	Err error
}

// OnOutcome is called once for every finished delivery. For a parked message it is called again when the message
// succeeds or becomes a dead letter; its other failures go to OnRetry.
type OnOutcome interface {
	OnOutcome(ctx context.Context, e OutcomeEvent)
}

// RetryEvent is a failed attempt that will be followed by another.
type RetryEvent struct {
	Consumer   string
	Tenant     string
	MessageKey string
	Message    *broker.Message
	// Attempt is the number of the attempt that failed.
	Attempt int
	// Delay is the time until the next attempt.
	Delay time.Duration
	// Counted says whether the failure used an attempt. A failure of the database does not.
	Counted bool
	Err     error
}

// OnRetry is called for every failed attempt that will be followed by another.
type OnRetry interface {
	OnRetry(ctx context.Context, e RetryEvent)
}

// StaleAckEvent describes an ack that was dropped because the delivery was lost, as after a rebalance. The message will
// come again, as a duplicate.
type StaleAckEvent struct {
	Consumer string
	Message  *broker.Message
}

// OnStaleAck is called for every ack that was dropped.
type OnStaleAck interface {
	OnStaleAck(ctx context.Context, e StaleAckEvent)
}

// PauseEvent says that receiving pauses or resumes because of the database.
type PauseEvent struct {
	Consumer string
	// Paused is true for a pause, and false when receiving resumes.
	Paused bool
	// Err is the cause of the pause; nil when receiving resumes.
	Err error
	// For is the length of the pause, when receiving resumes.
	For time.Duration
}

// OnPause is called when receiving pauses and when it resumes.
type OnPause interface {
	OnPause(ctx context.Context, e PauseEvent)
}

// DeadCopyEvent is an attempt to copy some dead letters to a broker, see
// Parking.CopyDead.
type DeadCopyEvent struct {
	Consumer string
	// Copied is how many copies the broker confirmed. Failed is how many it did not; the consumer
	// retries those.
	Copied, Failed int
	// Err is the last of their errors, or nil.
	Err error
}

// OnDeadCopy is called after each attempt to copy dead letters.
type OnDeadCopy interface {
	OnDeadCopy(ctx context.Context, e DeadCopyEvent)
}

// PurgeEvent describes one step of the purge in this process. It covers the keys of all
// consumers.
type PurgeEvent struct {
	Consumer string // the consumer whose Run has done the step
	// Recorded is how many expired keys were recorded in a Horizon, which precedes their deletion. Deleted is how many
	// were deleted.
	Recorded, Deleted int
	// Took is how long the step took.
	Took time.Duration
	// Left means that there is more to do now. If it stays true for hours, the purge is not
	// keeping up.
	Left bool
	// Err is the error of the step, or nil.
	Err error
}

// OnPurge is called after each step that recorded or deleted keys, or failed.
type OnPurge interface {
	OnPurge(ctx context.Context, e PurgeEvent)
}

// BatchEvent describes a transaction of Run or Process that has ended or failed to begin.
type BatchEvent struct {
	Consumer string
	// Size is the number of messages, Claimed how many of them were new.
	Size, Claimed int
	// Limit is the batch size that Run had settled on, from 1 to Config.BatchSize; 0 for
	// Process. A look-up of duplicates may be larger.
	Limit int
	// Yielded means that the batch ended early because a message had to wait for a lock.
	Yielded bool
	// Claim, Handlers and Commit are how long each part took.
	Claim, Handlers, Commit time.Duration
	// Err says why the transaction did not commit, or is nil.
	Err error
}

// OnBatch is called for every transaction.
type OnBatch interface {
	OnBatch(ctx context.Context, e BatchEvent)
}

// notify calls method on the hooks that implement H, with a context that is never canceled.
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
