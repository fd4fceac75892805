package inboxadmin

import (
	"context"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

type (
	// UndoRequest selects the keys of Undo.
	UndoRequest = operations.UndoRequest

	// Repaired counts the rows that Undo or RenameConsumer has changed.
	Repaired = operations.Repaired

	// EraseRequest selects the keys of EraseAll. It needs a MessageKey or a Tenant, and a Limit.
	EraseRequest = driver.EraseRequest

	// Erased counts what EraseAll has erased.
	Erased = driver.Erased
)

// Undo makes handled messages new again, so that a replay runs them. First revert their writes, or
// use "ackafter repair" instead, as in docs/replay.md. Consumers may run meanwhile.
//
// Undo deletes the keys with their results, pipeline steps, duplicate counts, crash marks and unpublished outbox
// messages, and the rows of discarded messages other than conflicts. Parked messages and dead letters stay, because the
// broker no longer has them. The horizon, which marks how far the purge has deleted keys, also stays. A replayed
// message that is behind the horizon becomes a dead letter.
//
// Undo changes all keys and stores its action in one transaction. The error wraps inbox.ErrNotFound if a key was neither
// handled nor discarded. It wraps inbox.ErrInFlight if a key's pipeline or request is unfinished, unless its
// message was discarded. Undo fails for a schedule, because nothing would add its slots again.
func (a *Admin) Undo(ctx context.Context, r UndoRequest) (Repaired, error) {
	return a.internal().Undo(ctx, r)
}

// EraseAll erases the personal data of the keys that r selects, in batches of r.Limit, and records one action. It
// ignores r.Before. If r.Keys is not set, it also restores the selected keys that Undo has deleted, so that no replay
// runs their messages.
//
// Left is set in the result if consumers have stored more than one batch of data meanwhile. That data is not erased. If
// EraseAll fails, it still returns what it has erased.
func (a *Admin) EraseAll(ctx context.Context, r EraseRequest) (Erased, error) {
	return a.internal().EraseAll(ctx, r, nil)
}
