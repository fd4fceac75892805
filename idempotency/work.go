package idempotency

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
)

// Timeouts of the middleware's own calls to the store.
const (
	statementTimeout = 30 * time.Second // the limit of one call, including COMMIT
	beginMargin      = 10 * time.Second // how long a claim may take beyond the wait for the key
	idleMargin       = 10 * time.Second // how long a transaction may sit idle beyond HandlerTimeout
	abandonGrace     = time.Second      // how long a handler may continue after its context is canceled
)

// work is one attempt to handle a request. It claims the key, runs the handler, and commits or rolls back. It owns the
// attempt's transaction and, in the mode Leased, the key's lease.
type work[Tx any] struct {
	middleware *Middleware[Tx]
	exchange   *exchange

	freeSlot func()              // frees the request's slot of Config.Workers; nil if it has none
	claimed  *driver.Claim       // the request's own claim, or that of its old-format row (see query.go)
	lease    *driver.LeasedClaim // set in the mode Leased, until the key is done

	ran      bool // the handler was called
	rejected bool // the handler rejected the request before any call to another service

	scope      handling.Scope             // lets helpers such as inboxsql's JoinedDB find tx in the context
	bind       func()                     // lets the outbox find the request by tx, and lets tx queue writes
	registered handling.AfterCommitList   // collects the functions of inbox.AfterCommit
	pending    []handling.AfterCommitFunc // the after-commit functions that the handler had registered when it returned

	mu      sync.Mutex
	batch   driver.Batch[Tx] // nil: none is open
	tx      Tx
	started bool  // tx is set
	over    error // why the transaction is no longer available
	lent    bool  // Hold was called
	lending bool  // Hold is running

	unsettled error // set if the handler's pipeline is neither finished nor undone, so no response may be stored
}

// errOver is returned to a goroutine that asks for the transaction after its handler has returned.
var errOver = errors.New("the request is over")

// errNoStatus is the failure of a handler that has not said whether it succeeded.
var errNoStatus = errors.New("the handler has returned without a status or a body, so nothing was committed: call WriteHeader after a success, " +
	"and use the adapters idempotencygin and idempotencyecho instead of gin.WrapH and echo.WrapMiddleware")

// open returns the handler's transaction.
func (w *work[Tx]) open(ctx context.Context) (tx Tx, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.over != nil || w.started {
		return w.tx, w.over
	}
	if w.lending {
		return tx, errors.New("the steps of a pipeline are being run: write in one of them, or after them")
	}
	if err = w.begin(ctx); err != nil {
		return tx, err
	}
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	if w.tx, err = w.batch.Start(ctx, 0); err != nil {
		return tx, err
	}
	w.started = true
	w.bind()
	return w.tx, nil
}

// abandon rolls back the transaction of a handler that does not return, which frees its connection and
// its key.
func (w *work[Tx]) abandon() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.over = inbox.ErrHandlerTimeout
	_ = w.scope.End() // The timeout is the error to report.
	if w.batch != nil {
		w.batch.Abort()
	}
	w.leave()
	w.exchange.guard.Unlock(nil)
}

// run calls the handler with a recorder, which buffers the response in exchange.rec. If the handler is still running
// abandonGrace after its timeout, a timer rolls its transaction back.
func (w *work[Tx]) run() {
	e := w.exchange
	w.ran = true
	e.failure = nil
	timeout := w.middleware.cfg.HandlerTimeout
	// A disconnect does not cancel the handler, unless the response is streamed to that client alone. The
	// client retries and gets the stored response.
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(e.r.Context()))
	defer cancel(nil)
	unwatch := func() bool { return true }
	defer func() { unwatch() }()
	// The recorder calls this function once a disconnect is to cancel the handler.
	e.rec = newRecorder(e.w, w.middleware.cfg, func() {
		unwatch = context.AfterFunc(e.r.Context(), func() { cancel(context.Cause(e.r.Context())) })
	})
	if timeout > 0 {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeoutCause(ctx, timeout, inbox.ErrHandlerTimeout)
		defer stop()
		abandoned := make(chan struct{})
		timer := time.AfterFunc(timeout+abandonGrace, func() {
			defer close(abandoned)
			w.abandon()
		})
		defer func() {
			if !timer.Stop() {
				<-abandoned
			}
		}()
	}
	ctx = context.WithValue(e.chi.restore(ctx), requestKey{}, e)
	ctx = handling.WithCause(ctx, handling.Cause{
		Tenant: e.claim.Tenant, Consumer: e.claim.Consumer, MessageKey: e.claim.MessageKey, Headers: e.message.Headers,
		After: &w.registered, Scope: &w.scope, Logger: w.middleware.cfg.Logger,
	})
	w.bind = func() {
		handling.Bind(ctx, w.tx)
		driver.AllowQueue(ctx, w.tx)
	}
	w.scope.Open = func(ctx context.Context) (any, error) { return w.open(ctx) }
	defer func() { _ = w.scope.End() }() // settle reports the error.
	defer func() { w.pending = w.registered.Close(&e.after) }()
	r := e.r.WithContext(context.WithValue(ctx, txKey[Tx]{w.middleware}, w))
	r.Body = e.body.reader()
	r.ContentLength = e.body.size
	r.TransferEncoding = nil
	defer func() {
		if r.MultipartForm != nil { // net/http removes the files only for the original request, not for this copy.
			_ = r.MultipartForm.RemoveAll()
		}
	}()
	defer e.recoverRequestKey() // settle reports the cause.
	e.next.ServeHTTP(e.rec, r)
	e.rec.end(e.r.Context().Err() != nil)
}

// settle commits or rolls back after the handler has returned, and chooses the response.
func (w *work[Tx]) settle() (ending, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.over != nil {
		return ending{}, w.over
	}
	w.over = errOver
	if err := w.scope.End(); err != nil { // A helper such as JoinedDB has rejected one of the handler's calls.
		return ending{ran: true}, err
	}
	if err := w.exchange.requestKeyError(); err != nil {
		return ending{ran: true}, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.exchange.r.Context()), statementTimeout)
	defer cancel()
	found, err := w.end(ctx)
	if errors.Is(err, inbox.ErrTxEnded) {
		return w.endUnknown(ctx, err), nil
	}
	return ending{ran: true, found: found}, err
}

// noteTxUse records whether the handler has used its transaction, so that the middleware can warn of a handler that
// never does. The mode Leased gets no such warning, because it is meant for work outside the transaction.
func (w *work[Tx]) noteTxUse(ctx context.Context) {
	switch watch := &w.middleware.unusedTx; {
	case watch.Ended(): // A handler has used its transaction before, or the warning has been logged.
	case w.started, w.middleware.cfg.Mode == Leased:
		watch.End()
	case w.exchange.rec.status < http.StatusBadRequest:
		watch.Unused(ctx, w.middleware.cfg.Logger, w.middleware.name)
	}
}

// end commits or rolls back, according to the handler's status. It returns the record that it has stored, or nil if it
// has stored nothing.
func (w *work[Tx]) end(ctx context.Context) (*record, error) {
	rec := w.exchange.rec
	if rec.status == 0 {
		if err := w.undo(ctx); err != nil {
			return nil, err
		}
		return nil, errors.Join(errNoStatus, w.exchange.failure)
	}
	if rec.lateError != 0 { // As after a failed encoding, or from a recovery middleware.
		if err := w.undo(ctx); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("the handler has written the status %d and then %d, so nothing was committed", rec.status, rec.lateError)
	}
	w.noteTxUse(ctx)
	if w.unsettled != nil { // A stored response would hide the run's calls from operators, and end its retries.
		if err := w.undo(ctx); err != nil || rec.status >= http.StatusInternalServerError {
			return nil, err
		}
		return nil, fmt.Errorf("the handler responded with %d, but its pipeline is neither finished nor undone: %w", rec.status, w.unsettled)
	}
	// keeps says that the writes are committed. Otherwise they are rolled back, but the response may still be stored.
	keeps := rec.status < http.StatusBadRequest || rec.keep
	if !keeps && !rec.isFinal && !w.middleware.cfg.remembers(rec) {
		err := w.undo(ctx)
		w.rejected = w.exchange.isRejection() && !errors.Is(err, inbox.ErrTxEnded)
		return nil, err
	}
	// In the mode Leased, the handler may not have opened a transaction. The one that stores the response runs no
	// handler, so it need not wait behind handlers for a connection.
	if err := w.begin(connbudget.WithoutHandler(ctx)); err != nil {
		return nil, err
	}
	if !keeps && w.started { // Roll back only the handler's writes, and keep the key for the response.
		if err := w.batch.Finish(ctx, 0, driver.RunFailed, nil); err != nil {
			return nil, err
		}
	}
	found, err := w.store(ctx, rec.response(w.middleware.cfg.Forget))
	switch {
	case !keeps: // Only the response was stored.
	case err == nil:
		w.exchange.after.Due = append(w.exchange.after.Due, w.pending...)
	case errors.Is(err, inbox.ErrCommitUnknown):
		handling.LogDroppedAfterCommit(ctx, w.middleware.cfg.Logger, w.pending, err)
	}
	return found, err
}

// store commits the key and the response, and the handler's writes unless they were rolled back.
func (w *work[Tx]) store(ctx context.Context, a *storedResponse) (*record, error) {
	if e := w.exchange; e.query != "" && !w.inQueryRow() {
		a.BodyFingerprint = e.bodySum
	}
	if err := w.batch.Finish(ctx, 0, driver.RunSucceeded, a.encode()); err != nil {
		return nil, err
	}
	if err := w.batch.Commit(ctx); err != nil {
		return nil, err
	}
	w.lease = nil
	return &record{inQueryRow: w.inQueryRow(), fingerprint: w.claimed.Fingerprint, response: a, by: w.exchange.message.ID}, nil
}

// endUnknown finishes a request whose handler has ended the transaction itself. Its effects are
// unknown and no retry may run it again, so the stored response says that.
func (w *work[Tx]) endUnknown(ctx context.Context, cause error) ending {
	p := outcomeUnknown()
	w.batch.Abort()
	found, err := w.again(ctx)
	if err == nil && found == nil {
		found, err = w.store(ctx, newStoredResponse(p.Status, http.Header{"Content-Type": {problemType}}, p.body(w.middleware.cfg.Docs)))
	}
	return ending{found: found, problem: p, err: errors.Join(cause, err)}
}

// again claims the key in a new transaction.
func (w *work[Tx]) again(ctx context.Context) (*record, error) {
	if w.lease == nil {
		return w.claim(ctx)
	}
	w.batch = nil
	return nil, w.begin(ctx)
}

// undo rolls back the handler's writes. If a database error such as a deadlock caused the 5xx, undo
// returns that error, because another run may succeed.
func (w *work[Tx]) undo(ctx context.Context) error {
	if !w.started {
		return nil
	}
	err := w.batch.Finish(ctx, 0, driver.RunSucceeded, nil) // Finish returns a failed statement's error only if the run is reported as a success.
	w.batch.Abort()
	if err != nil && (errors.Is(err, inbox.ErrTxEnded) || w.middleware.store.Classify(err) == driver.ClassContention) {
		return err
	}
	if w.exchange.failure == nil {
		w.exchange.failure = err
	}
	return nil
}
