package inbox

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox/internal/job"
)

// txContexts holds the contexts of a transaction. A worker keeps them for its next ones, because a new
// context costs several allocations and often a timer. One goroutine uses them.
type txContexts struct {
	statement reusedTimeout
	loss      lossWatch
	returned  chan error // gets the result of the running handler
}

func newTxContexts(ctx context.Context) *txContexts {
	return &txContexts{
		statement: reusedTimeout{parent: ctx, limit: job.StatementTimeout},
		loss:      lossWatch{parent: ctx},
		returned:  make(chan error, 1),
	}
}

func (c *txContexts) close() {
	c.statement.close()
	c.loss.close()
}

// reusedTimeout gives consecutive calls a timeout. It reuses a recent context to save allocations.
type reusedTimeout struct {
	parent context.Context
	limit  time.Duration

	ctx    context.Context
	cancel context.CancelFunc
	made   time.Time
}

// next returns a context that has at least 99 % of the limit left. It may cancel the previous one.
func (t *reusedTimeout) next() context.Context {
	if t.ctx == nil || time.Since(t.made) > t.limit/100 {
		t.close()
		t.made = time.Now()
		t.ctx, t.cancel = context.WithTimeout(t.parent, t.limit)
	}
	return t.ctx
}

func (t *reusedTimeout) close() {
	if t.cancel != nil {
		t.cancel()
	}
}

// lossWatch ends a handler's context when one of its deliveries is lost.
type lossWatch struct {
	parent context.Context

	ctx     context.Context // nil at first, and after it has ended
	cancel  func()
	grace   *time.Timer       // calls cancel
	watched []<-chan struct{} // The deliveries of a partition share a context.
	unwatch []func() bool
}

// start returns a context that ends with errLost if a delivery of tasks is lost before stop.
func (w *lossWatch) start(tasks []*task) context.Context {
	if w.ctx == nil {
		ctx, cancel := context.WithCancelCause(w.parent)
		w.ctx = ctx
		w.cancel = func() { cancel(errLost) }
		w.grace = nil
	}
	for _, t := range tasks {
		if t.delivery != nil && !slices.Contains(w.watched, t.delivery.Context().Done()) {
			w.watched = append(w.watched, t.delivery.Context().Done())
			w.unwatch = append(w.unwatch, context.AfterFunc(t.delivery.Context(), w.cancel))
		}
	}
	return w.ctx
}

// endAfter runs call, and cancels the handler's context if call takes longer than d.
func (w *lossWatch) endAfter(d time.Duration, call func()) {
	if w.grace == nil {
		w.grace = time.AfterFunc(d, w.cancel)
	} else {
		w.grace.Reset(d)
	}
	call()
	if !w.grace.Stop() {
		w.ctx = nil
	}
}

func (w *lossWatch) stop() {
	for _, unwatch := range w.unwatch {
		if !unwatch() {
			w.ctx = nil
		}
	}
	w.watched = w.watched[:0]
	w.unwatch = w.unwatch[:0]
}

func (w *lossWatch) close() {
	if w.cancel != nil {
		w.cancel()
	}
}
