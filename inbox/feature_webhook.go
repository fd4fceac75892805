package inbox

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/eventlist"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/keyfunc"
)

// This file runs a webhook's event, and stores it if it cannot run now, because its sender may never resend it.

const (
	// storeRetryDelay is the time between two tries to store an event.
	storeRetryDelay = 100 * time.Millisecond
	// maxStoring limits the transactions that store events on a pool without a limit.
	maxStoring = 16
)

// webhookHandle keeps the embedded field of Consumer unexported.
type webhookHandle = eventlist.Handle

// webhookReceiver is the eventlist.Consumer of a consumer.
type webhookReceiver[Tx any] struct {
	consumer *Consumer[Tx]
	locks    handling.KeyLocks[eventIdentity, struct{}] // a sender may resend an event that is in progress
	storing  chan struct{}                              // has an element for each call of pastHandlers that has no slot
}

type eventIdentity struct {
	key         Key
	fingerprint string
}

func newWebhookReceiver[Tx any](c *Consumer[Tx]) *webhookReceiver[Tx] {
	storing := maxStoring
	if size := c.store.PoolSize(); size > 0 {
		storing = max(size/3, 1) // Those without a slot must not fill the pool.
	}
	return &webhookReceiver[Tx]{consumer: c, storing: make(chan struct{}, storing)}
}

// patienceOf returns task.patience. It leaves the rest of the time to the handler, or to storing.
func patienceOf(r eventlist.Request) time.Duration { return r.RespondWithin * 2 / 5 }

// KeyOf implements eventlist.Consumer.
func (w *webhookReceiver[Tx]) KeyOf(m *broker.Message) (driver.Key, bool) {
	claim, err := w.consumer.derive(m)
	return claim.Key, err == nil
}

// CheckRunner implements eventlist.Consumer.
func (w *webhookReceiver[Tx]) CheckRunner(ctx context.Context) error {
	return w.consumer.checkRunner(ctx)
}

// Adopt implements eventlist.Consumer.
func (w *webhookReceiver[Tx]) Adopt(done <-chan struct{}, interrupt func()) bool {
	return w.consumer.lateRequests.adopt(done, interrupt)
}

// Receive implements eventlist.Consumer.
func (w *webhookReceiver[Tx]) Receive(ctx context.Context, r eventlist.Request, e *eventlist.Event) {
	c := w.consumer
	e.Message = e.NewMessage()
	t := c.newTask(e.Message, nil)
	if t.hasKey() && e.Invalid == nil {
		wait, cancel := context.WithTimeout(ctx, min(c.cfg.LockTimeout, 2*patienceOf(r)))
		defer cancel()
		guard, _ := w.locks.Lock(wait, eventIdentity{t.claim.Key, string(t.claim.Fingerprint)})
		if guard == nil { // The holder runs or stores the event.
			e.Err = ErrInFlight
			return
		}
		defer guard.Unlock(nil)
	}
	if r.StoreFirst || e.Invalid != nil {
		e.Failure = Permanent(e.Invalid)
		w.store(ctx, r, e, t, e.Failure)
		return
	}
	result, attempt, err := w.run(r, t)
	switch {
	case err == nil:
		e.Outcome = result.Outcome
	case result.Key.MessageKey == "" && errors.Is(err, keyfunc.ErrInvalid) && !errors.Is(err, ErrFilter):
		e.Err = fmt.Errorf("%w: %w", eventlist.ErrNoKey, err)
	default:
		e.Failure = err
		w.store(ctx, r, e, c.newTask(e.Message, nil), attempt)
	}
}

// run is Process for an event. attempt is err if that counts as a failed attempt, and nil if the handler got no chance, as when the
// consumer is paused, the pool is full or the key is held.
func (w *webhookReceiver[Tx]) run(r eventlist.Request, t *task) (_ Result, attempt, err error) {
	c := w.consumer
	if err := c.prepareToProcess(r.RunCtx, t.message); err != nil {
		return Result{}, nil, err
	}
	t.patience = patienceOf(r)
	result, err := c.process(r.RunCtx, t)
	if IsPermanent(err) || t.result.kind == resultFailed && c.store.Classify(err) != driver.ClassUnavailable {
		attempt = err
	}
	return result, attempt, err
}

// store is Park for an event, whose task has not run. It outwaits the handlers that keep it from the database.
func (w *webhookReceiver[Tx]) store(ctx context.Context, r eventlist.Request, e *eventlist.Event, t *task, failed error) {
	c := w.consumer
	oneWriter := c.store.SingleWriter()
	keyIsHeld := false // A long wait for a key takes a slot, so that it leaves a connection to others.
	for {
		var result Result
		var err error
		if keyIsHeld {
			result, err = c.parkTask(ctx, t, failed)
		} else {
			t.patience = patienceOf(r)
			err = w.pastHandlers(ctx, func(ctx context.Context) (err error) {
				result, err = c.parkTask(ctx, t, failed)
				return err
			})
		}
		setResult(e, result, err)
		isHeld := errors.Is(err, ErrInFlight)
		mayPass := errors.Is(err, ErrPoolFull) || isHeld && !keyIsHeld
		if !mayPass || !retry.Sleep(ctx, storeRetryDelay) {
			return
		}
		keyIsHeld = keyIsHeld || isHeld && !oneWriter
		t = c.newTask(e.Message, nil)
	}
}

// pastHandlers calls write with a context whose transactions do not queue behind handlers. write must run no handler.
func (w *webhookReceiver[Tx]) pastHandlers(ctx context.Context, write func(context.Context) error) error {
	if w.consumer.store.SingleWriter() { // There, all wait together at the head of the queue for the write lock.
		return write(connbudget.WithoutHandler(ctx))
	}
	select {
	case w.storing <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	leave := sync.OnceFunc(func() { <-w.storing })
	defer leave()
	return write(connbudget.PreferSlot(ctx, leave))
}

// setResult gives an event the result of Park.
func setResult(e *eventlist.Event, result Result, err error) {
	e.Err = err
	if err == nil {
		e.Outcome = result.Outcome
	}
}
