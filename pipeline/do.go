package pipeline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
)

// idleMargin is what a transaction of a step may sit idle beyond the end of its context.
const idleMargin = 10 * time.Second

// Holder has leased the key of work that no consumer of this package runs. A Middleware of
// package idempotency in its mode Leased is one, for the requests that it carries out.
type Holder[Tx any] interface {
	// Hold calls fn with the lease under which the work of ctx is done, and returns its error.
	// Until then nobody else begins a transaction under that lease. It is called once for
	// each lease; when there is none to be had it returns an error and does not call fn.
	Hold(ctx context.Context, fn func(store inbox.Store[Tx], lease driver.LeasedClaim, logger *slog.Logger) error) error
}

// Do runs handler in steps under a key that h has leased: those of an HTTP request with an
// Idempotency-Key, for example. ctx is that of the request; it bounds the run. When the work
// is done again after a crash or an error, Do goes on behind the steps that have happened.
// The key is finished by h and not by Do: by the answer to the request.
//
// It returns the error of handler, after what was registered with Run.Undo if that is
// permanent. After any error answer with a status from 500 on, so that a retry goes on. What is
// decided, such as a declined card, is better a result of its step than an error: then every
// attempt gets it. The error wraps inbox.ErrLeaseLost when somebody else has taken the work over,
// and inbox.ErrNeedsReconciliation, which is logged as well, when it stops for a person, see
// Resolve.
//
// retired is as Config.Retired. Do may be called concurrently for different requests.
func Do[Tx any](ctx context.Context, h Holder[Tx], handler func(ctx context.Context, run *Run[Tx]) error, retired ...string) error {
	return h.Hold(ctx, func(store inbox.Store[Tx], lease driver.LeasedClaim, logger *slog.Logger) error {
		whole, ok := store.(Store[Tx])
		if !ok {
			return fmt.Errorf("pipeline: %T cannot run pipelines: it does not implement pipeline.Store", store)
		}
		s := &leasing[Tx]{Store: whole, retired: map[string]bool{}, logger: logger}
		for _, name := range retired {
			s.retired[name] = true
		}
		run := &Run[Tx]{s: s, lease: lease}
		if end, ok := ctx.Deadline(); ok {
			run.o.IdleTimeout = max(time.Until(end), 0) + idleMargin
		}
		err := run.do(ctx, handler)
		if errors.Is(err, inbox.ErrNeedsReconciliation) {
			logger.LogAttrs(ctx, slog.LevelError, "pipeline: a call needs reconciliation: a person has to find out whether it has happened",
				slog.String("consumer", lease.Consumer), slog.String("message_key", lease.MessageKey), slog.Any("error", err))
		}
		return err
	})
}

// do runs a handler that no loop looks after.
func (r *Run[Tx]) do(ctx context.Context, handler func(ctx context.Context, run *Run[Tx]) error) error {
	if r.lease.Attempt > 1 { // Else there can be no steps.
		if err := r.load(ctx); err != nil {
			return err
		}
	}
	defer func() { _ = r.close(false) }() // After a panic, too.
	err := r.undone(ctx, handler(ctx, r))
	if err == nil {
		err = r.close(true)
	}
	return err
}
