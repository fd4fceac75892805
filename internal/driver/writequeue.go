package driver

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// WriteQueue is implemented by a handler's Tx that can hold back writes whose results nobody reads. It sends them with the
// handler's next statement or with COMMIT, which saves their round trips. It holds back nothing unless the caller of Batch.Start
// calls QueueUntil.
type WriteQueue interface {
	// QueueUntil allows queued writes in this run. It must be called before the handler starts. deadline is the handler's, and
	// the server enforces it on the writes that go with COMMIT.
	//
	// The caller must then expect a QueuedWriteError from Finish, even for a failed run, and from Commit. After a successful
	// Finish it may only commit or abort.
	QueueUntil(deadline time.Time)

	// HasQueued reports whether Commit will send writes of this run. It may be called after a successful Finish.
	HasQueued() bool
}

// AllowQueue calls QueueUntil if tx is a WriteQueue and the handler's context has a deadline. It returns that WriteQueue, or nil.
func AllowQueue(handlerCtx context.Context, tx any) WriteQueue {
	queue, canQueue := tx.(WriteQueue)
	deadline, hasDeadline := handlerCtx.Deadline()
	if !canQueue || !hasDeadline {
		return nil
	}
	queue.QueueUntil(deadline)
	return queue
}

// QueuedWriteError is the failure of a write that a WriteQueue has held back. It is the failure of the handler's run, whatever the
// handler has returned. Nothing was committed, and the batch is unusable.
type QueuedWriteError struct {
	// Err is the database's error. It wraps context.DeadlineExceeded if the handler's deadline has ended the write.
	Err error
}

func (e *QueuedWriteError) Error() string { return fmt.Sprintf("a queued write has failed: %v", e.Err) }

// Unwrap returns Err.
func (e *QueuedWriteError) Unwrap() error { return e.Err }

// TimedOut reports whether the handler's deadline has ended the write.
func (e *QueuedWriteError) TimedOut() bool { return errors.Is(e.Err, context.DeadlineExceeded) }
