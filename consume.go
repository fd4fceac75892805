package ackafter

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxotel"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/registration"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sourcelink"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/pipeline"
)

// This file adds consumers and pipelines to an App, and has the loop that runs each on its source. The type App is
// declared in app.go.

// describeTimeout limits a request for a source's names or lag.
const describeTimeout = 3 * time.Second

// Opener opens a source, typically by calling an adapter's Open, which waits while its broker is down. App.Run calls
// the Opener once, and closes the source at the end. An error makes Run fail, unless ctx is canceled.
type Opener func(ctx context.Context) (broker.Source, error)

// consumer is an inbox.Consumer with any transaction type.
type consumer interface {
	inbox.HealthReporter
	registration.Holder
	Run(ctx context.Context, source broker.Source) error
}

// Consume runs handler once for each key among the messages of a source. The other arguments are those of inbox.New.
//
// The consumer's keys are stored under name, and the source's Kafka group or queue is registered as belonging to name.
// Run fails if the consumer seems to be renamed, or if its group or queue belongs to another name; see
// inbox.ErrRegistration.
func (a *App[Tx]) Consume(name string, open Opener, key keyfunc.Func, handler inbox.Handler[Tx], cfg *inbox.Config) {
	cfg = a.inboxConfig(cfg)
	c, err := inbox.New(a.store, name, key, handler, cfg)
	a.addConsumer(name, open, consumerUses(cfg), c, err)
}

// ConsumeBulk is Consume for a handler that takes all new messages of a batch, see inbox.NewBulk.
func (a *App[Tx]) ConsumeBulk(name string, open Opener, key keyfunc.Func, handler inbox.BulkHandler[Tx], cfg *inbox.Config) {
	cfg = a.inboxConfig(cfg)
	c, err := inbox.NewBulk(a.store, name, key, handler, cfg)
	a.addConsumer(name, open, consumerUses(cfg), c, err)
}

// Pipeline is Consume for a handler that calls other services in steps, see pipeline.New.
func (a *App[Tx]) Pipeline(name string, open Opener, key keyfunc.Func, handler pipeline.Handler[Tx], cfg *pipeline.Config) {
	withApp := copyOf(cfg)
	withApp.Inbox = a.inboxConfig(withApp.Inbox)
	c, err := pipeline.New(a.store, name, key, handler, &withApp)
	a.addConsumer(name, open, consumerUses(withApp.Inbox), c, err)
}

// AlsoConsume gives the consumer of this name a further source, as while a service changes brokers. An event that arrives
// from both sources runs once. Messages of different sources have no order.
func (a *App[Tx]) AlsoConsume(name string, open Opener) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.find(name)
	isUnknown := p == nil || p.kind == kindMiddleware || p.kind == kindSchedule
	a.note(fmt.Sprintf("AlsoConsume %q", name), mistakeIf(isUnknown, "no consumer with this name was added before"), a.checkOpener(open))
	if !isUnknown {
		p.loops = append(p.loops, a.consuming(p, open))
	}
}

// addConsumer adds c as a part. err is the error of creating c, which Run reports.
func (a *App[Tx]) addConsumer(name string, open Opener, uses tables.Use, c consumer, err error) {
	p := &part{kind: kindConsumer, name: name, uses: uses}
	if err == nil {
		p.consumer = c
		p.health = c
		p.loops = append(p.loops, a.consuming(p, open))
	}
	a.add(p, err, a.checkOpener(open))
}

// checkOpener rejects a nil Opener, except under a test harness, which never calls it.
func (a *App[Tx]) checkOpener(open Opener) error {
	return mistakeIf(open == nil && a.harness == nil, "open: must not be nil")
}

// consuming returns the loop that opens a source and runs p's consumer on it.
func (a *App[Tx]) consuming(p *part, open Opener) func(ctx context.Context) error {
	open = a.unlessReplaced(p, open)
	return func(ctx context.Context) error {
		p.opening.Add(1)
		opened := registration.Of(p.consumer).Opening()
		source, err := open(ctx)
		opened()
		p.opening.Add(-1)
		switch {
		case err != nil && ctx.Err() != nil:
			return nil // The stop has interrupted the wait for the broker.
		case err != nil && p.kind == kindSchedule: // Its source is internal, so the error is that of the schedule's start.
			return err
		case err != nil:
			return fmt.Errorf("open the source: %w", err)
		case primitives.IsNil(source):
			return errors.New("open has returned neither a source nor an error")
		}
		if describer, ok := source.(broker.Describer); ok {
			stop, err := a.watchSource(ctx, p.name, describer)
			if err != nil {
				closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), describeTimeout)
				defer cancel()
				return errors.Join(err, source.Close(closeCtx))
			}
			defer func() { _ = stop() }() // It fails only if the meter provider has shut down.
		}
		return p.consumer.Run(ctx, source)
	}
}

// watchSource reports the source's lag as a metric until stop is called.
func (a *App[Tx]) watchSource(ctx context.Context, name string, source broker.Describer) (stop func() error, err error) {
	return a.telemetry.WatchLag(name, func() (lags []inboxotel.Lag) {
		lagCtx, cancel := context.WithTimeout(ctx, describeTimeout)
		defer cancel()
		for _, lag := range sourcelink.LagOf(lagCtx, source) {
			lags = append(lags, inboxotel.Lag(lag))
		}
		return lags
	})
}
