package inbox

import (
	"context"
	"errors"

	"github.com/ackafter/ackafter/internal/handling"
)

// ErrNoHandler is returned by AfterCommit for a context that does not come from a handler.
var ErrNoHandler = errors.New("inbox: the context is not a handler's")

var errHandlerReturned = errors.New("inbox: after commit: the handler's run is over")

// AfterCommit registers fn to be called after the handler's writes have committed, for example to
// invalidate a cache. ctx is, or derives from, the context of a handler of a consumer, a pipeline or an
// idempotency.Middleware. AfterCommit may be called concurrently.
//
// fn is called at most once, and only if the database has confirmed the commit of this run. Skip commits
// too. A crash, a COMMIT without a response or the end of Config.ShutdownTimeout can lose fn, so use
// package outbox for work that must happen. Rolling back to a savepoint of your own does not remove fn:
// register it after the savepoint is released.
//
// The functions are called in order, after the transaction's connection is released. Run calls them after
// the ack, Process before it returns, and the middleware before it
// responds. Inside a pipeline.Tx step or a nested handler, fn depends on that commit alone, and is called
// when the outermost handler's attempt has ended, even if it has failed. Elsewhere in a pipeline, it is called
// if that attempt finishes the key.
//
// The lane's next message waits for fn only if the same Run gets both messages from its source, and neither is
// parked. It does not wait on another instance, as on SQS FIFO or after a rebalance. So evict a cache entry
// instead of writing it.
//
// The context of fn lasts 10 s. It has the values of the context of Run, Process or the request, but not
// those that the handler added. An error or a panic of fn is logged, and changes nothing else. A function
// that outlasts its context by a second is left running; while 100 such functions are running, the
// consumer drops further ones.
//
// The error is ErrNoHandler if ctx is not a handler's: code that also runs elsewhere can then call fn
// itself. It is another error if fn is nil or the handler's run is over. fn is not called after an error.
func AfterCommit(ctx context.Context, fn func(ctx context.Context) error) error {
	from := handling.CauseOf(ctx)
	switch {
	case fn == nil:
		return errors.New("inbox: after commit: function must not be nil")
	case from.After == nil:
		return ErrNoHandler
	case !from.After.Add(handling.AfterCommitFunc{Call: fn, Tenant: from.Tenant, Consumer: from.Consumer, MessageKey: from.MessageKey}):
		return errHandlerReturned
	}
	return nil
}

// resolveAfterCommit applies the result of COMMIT to the functions that wait for it.
func (tx *transaction[Tx]) resolveAfterCommit(ctx context.Context, err error) {
	switch {
	case err == nil:
		tx.after.Committed()
	case errors.Is(err, ErrCommitUnknown): // A later duplicate does not show which run has committed.
		handling.LogDroppedAfterCommit(ctx, tx.consumer.cfg.Logger, tx.after.Pending, err)
	}
}

// runAfterCommit calls the due functions of a settled transaction. The worker waits for them, so they
// cannot pile up.
func (r *runner[Tx]) runAfterCommit(tx *transaction[Tx]) {
	if len(tx.after.Due) > 0 {
		r.consumer.afterCommit.Run(handling.WithCause(r.workCtx, handling.Cause{Committed: true}), r.consumer.cfg.Logger, tx.after.Due)
	}
}
