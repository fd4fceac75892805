package inboxadmin

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/operations"
)

type (
	// RenameRequest holds the arguments of RenameConsumer.
	RenameRequest = operations.RenameRequest
)

// ErrAlreadyPaused is returned by Pause and PauseOutbox if they leave an existing pause unchanged. The error's text
// gives the user, end and note of that pause.
var ErrAlreadyPaused = operations.ErrAlreadyPaused

// Pause stores a pause of a consumer, and returns that pause. Within 5 s, the consumer's processes stop starting
// handlers, and they stay paused after a restart. Running handlers finish. The Idempotency-Key middleware ignores the
// pause.
//
// Callers of Process get inbox.ErrPaused. A client that counts it as a failed delivery can drop the message.
//
// The pause ends after length. If length is zero, the pause lasts until Resume. A negative length is an error. note
// says who pauses and why, in at most 500 characters, and may be empty.
//
// A second call can extend the pause, and then adds its note to the first. A pause without an end can be repeated by
// the same user with the same note. Otherwise the error wraps ErrAlreadyPaused.
//
// If the consumer has never run, the error wraps inbox.ErrNotFound and names the consumers that have run.
func (a *Admin) Pause(ctx context.Context, consumer string, length time.Duration, note string) (p inbox.Pause, err error) {
	return a.internal().Pause(ctx, consumer, length, note)
}

// Resume ends the pause that Pause has stored, and the pauses that the consumer's processes have reported for a
// dependency or the circuit breaker. wasPaused reports whether there was any pause. The errors are those of Pause.
//
// If a circuit breaker was open, the breakers stay closed for a minute, during which failures count as attempts. A
// dependency that still reports inbox.Outage pauses the consumer again.
func (a *Admin) Resume(ctx context.Context, consumer string) (wasPaused bool, err error) {
	return a.internal().Resume(ctx, consumer)
}

// RenameConsumer moves a consumer's keys, parked messages, pipeline steps, duplicate counts, crash records,
// horizon, pause and registration to a new name, and updates the cause of its outbox messages. Stop every process of
// both names first. Afterwards no release starts under the old name, unless it sets inbox.Config.ReplacesKey.
//
// The rename is one transaction, so an interruption changes nothing. If r.Tenant is set, the pause, the reports of lost
// commits and the notices (see [Notice]) stay under the old name.
//
// Where both names have data, RenameConsumer merges it. If both have the same key, the finished row that expires last
// is kept, and an unfinished run leaves its notices. If both have parked the same message, a dead letter takes
// precedence over a retry, and otherwise the earlier row is kept. Of two horizons (the watermarks of the purge), the
// higher is kept. Of two pauses, the one that ends last is kept.
//
// The error wraps inbox.ErrNotFound if r.From has nothing to move, and inbox.ErrInFlight if a process is running.
// RenameConsumer also fails if a required confirmation (r.Merge or r.Stopped) is missing, if the key definitions
// differ, or if both names have an unfinished run of the same key.
func (a *Admin) RenameConsumer(ctx context.Context, r RenameRequest) (Repaired, error) {
	return a.internal().RenameConsumer(ctx, r)
}

// RetireConsumer removes a consumer name that is no longer used from the overview and from the findings. It deletes
// only the name's heartbeats: keys, dead letters, horizons and reports of lost commits stay. The name reappears when a
// process starts under it, or when one of its parked messages is due. changed is false if the name was already retired.
//
// The error wraps inbox.ErrNotFound if the consumer has never run, and inbox.ErrInFlight if it has a live instance, or
// parked messages that are not dead. Callers of Process send no heartbeat, so they do not prevent the retirement.
func (a *Admin) RetireConsumer(ctx context.Context, name string) (changed bool, err error) {
	return a.internal().RetireConsumer(ctx, name)
}

// ResetHorizon clears the horizon of a source partition, which marks how far the purge has deleted its keys, and the
// positions stored with its keys. The consumer then no longer rejects the partition's messages as outside the window.
// Use it only if those messages are new: afterwards, a message whose key was purged runs again.
//
// The error wraps inbox.ErrNotFound if the consumer has no horizon for source.
func (a *Admin) ResetHorizon(ctx context.Context, consumer, source string) error {
	return a.internal().ResetHorizon(ctx, consumer, source)
}

// DismissLosses deletes a consumer's reports of lost commits, which "ackafter check" lists, and returns them. It does
// not cause any message to be delivered again. A running consumer drops the reports within about 5 s. A process that
// does not call Run drops them at a later request.
//
// The error wraps inbox.ErrNotFound if the consumer has no report and has never run.
func (a *Admin) DismissLosses(ctx context.Context, consumer string) ([]inbox.Loss, error) {
	return a.internal().DismissLosses(ctx, consumer)
}
