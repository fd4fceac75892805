package inbox

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"
)

// abandonGrace is how long a handler whose context has ended may take to
// return before it is left behind.
const abandonGrace = time.Second

// Causes of the end of a handler's context, beside ErrHandlerTimeout.
var (
	errHardStop = errors.New("inbox: shutting down")
	errLost     = errors.New("inbox: delivery lost")
)

// call is one run of the handler.
type call struct {
	err error
	// cause is why the handler's context had ended when it returned; nil when
	// it had not.
	cause error
	// abandoned says that the handler has not returned: the transaction cannot
	// be used any more.
	abandoned bool
}

// handlerContext returns the context that a run of the handler gets; it ends at
// HandlerTimeout. stop must be called.
func (c *Consumer[Tx]) handlerContext(ctx context.Context) (hctx context.Context, stop context.CancelFunc) {
	if c.cfg.HandlerTimeout > 0 {
		return context.WithTimeoutCause(ctx, c.cfg.HandlerTimeout, ErrHandlerTimeout)
	}
	return context.WithCancel(ctx)
}

// untilLost are the contexts of one attempt that end when deliveries are lost: one
// serves all runs of the handler whose deliveries are lost together, as those of a
// partition are. It is for one goroutine.
type untilLost struct {
	made []lossContext
	room [1]lossContext
}

// lossContext is one of them. Several are for the same context when that is the one of
// a set.
type lossContext struct {
	ctx     context.Context //nolint:containedctx // It is about a context.
	of      <-chan struct{} // closed when the delivery is lost
	cancel  context.CancelCauseFunc
	unwatch func() bool
}

// context returns one under ctx, which is the same throughout the attempt, for a run of
// the handler for works.
func (u *untilLost) context(ctx context.Context, works []*work) context.Context {
	if works[0].delivery == nil {
		return ctx
	}
	if len(works) == 1 {
		of := works[0].end().Done()
		for i := range u.made {
			if u.made[i].of == of {
				return u.made[i].ctx
			}
		}
	}
	if u.made == nil {
		u.made = u.room[:0]
	}
	ctx, cancel := context.WithCancelCause(ctx)
	lost := func() { cancel(errLost) }
	var watched map[<-chan struct{}]bool
	if len(works) > 1 {
		watched = map[<-chan struct{}]bool{}
	}
	for _, w := range works {
		of := w.end().Done()
		if watched[of] {
			continue
		}
		if watched != nil {
			watched[of] = true
		}
		u.made = append(u.made, lossContext{ctx: ctx, of: of, cancel: cancel, unwatch: context.AfterFunc(w.end(), lost)})
	}
	return ctx
}

// stop ends all of them.
func (u *untilLost) stop() {
	for i := range u.made {
		u.made[i].unwatch()
		u.made[i].cancel(nil)
	}
}

const goexit = "the handler called runtime.Goexit"

// invoke runs the handler for ms in another goroutine, so that the caller can go on
// without a handler that ignores its context.
func (c *Consumer[Tx]) invoke(ctx context.Context, handlers *handlerPool, tx Tx, ms []*Message) call {
	hctx, stop := c.handlerContext(ctx)
	defer stop()
	running := c.vitals.handle(ms)
	done := make(chan error, 1)
	handlers.start(func() {
		var err error = &PanicError{Value: goexit} // unless the handler returns
		defer func() {
			c.vitals.handled(running)
			done <- err
		}()
		err = protect(func() error { return c.run(hctx, tx, ms) })
	})
	select {
	case err := <-done:
		return call{err: err, cause: context.Cause(hctx)}
	case <-hctx.Done():
	}
	select {
	case err := <-done:
		return call{err: err, cause: context.Cause(hctx)}
	case <-time.After(abandonGrace):
		c.vitals.leaveBehind(running)
		return call{err: context.Cause(hctx), cause: context.Cause(hctx), abandoned: true}
	}
}

// protect turns a panic of fn into an error.
func protect(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &PanicError{Value: p, Stack: debug.Stack()}
		}
	}()
	return fn()
}

// resultError returns the error of a result that could not be encoded.
func resultError(ms []*Message) error {
	for _, m := range ms {
		if m.resultErr != nil {
			return fmt.Errorf("%w (the handler ignored this error)", m.resultErr)
		}
	}
	return nil
}
