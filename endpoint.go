package ackafter

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
)

// This file keeps a request from its handler until the App has checked the endpoint.

const (
	// startWait is how long a request waits for Run, because a server usually starts just before it.
	startWait = 2 * time.Second
	// checkTimeout limits the check of the tables.
	checkTimeout = 5 * time.Second
)

var (
	errNotRunning    = errors.New("ackafter: the App of this endpoint is not running: call App.Run")
	errMisconfigured = errors.New("ackafter: the App of this endpoint has not started: see the error of App.Run")
	errNoDatabase    = errors.New("ackafter: the database cannot be used")
)

// guard returns next behind the App's checks. next is not called if p has a mistake, so it may then be nil.
func (a *App[Tx]) guard(p *part, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := a.admit(r.Context(), p); err != nil {
			w.Header().Set("Retry-After", "1")
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// admit returns nil, or an error that a client may read.
func (a *App[Tx]) admit(ctx context.Context, p *part) error {
	if p.keys.passed.Load() {
		return nil
	}
	select {
	case <-a.started:
		return a.checkKeys(ctx, p)
	case <-time.After(startWait):
	}
	a.notRunning.Do(func() {
		a.cfg.Logger.ErrorContext(ctx, "ackafter: requests get 503 because App.Run was not called", slog.String("part", p.kind), slog.String("name", p.name))
	})
	return errNotRunning
}

// keyCheck is the state of checkKeys for one part.
type keyCheck struct {
	form   health.KeyForm
	lock   chan struct{} // a channel, so that a context can cancel the wait for it
	passed atomic.Bool
}

func newKeyCheck(form health.KeyForm) *keyCheck {
	return &keyCheck{form: form, lock: make(chan struct{}, 1)}
}

// checkKeys checks the tables and the privileges, and that p's stored keys have the form that p derives, until that has succeeded once. It
// stops the App if either needs an operator. Run must have started.
func (a *App[Tx]) checkKeys(ctx context.Context, p *part) error {
	select {
	case p.keys.lock <- struct{}{}:
		defer func() { <-p.keys.lock }()
	case <-ctx.Done():
		return errNoDatabase
	}
	if p.keys.passed.Load() {
		return nil
	}
	if a.hasFailed() || p.health == nil {
		return errMisconfigured
	}
	checkCtx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if err := health.CheckStart(checkCtx, a.store, p.uses); driver.IsSetupError(err) {
		a.fail(&fatalError{fmt.Errorf("%s: %w", p, err)})
		return errMisconfigured
	} else if err != nil {
		a.cfg.Logger.WarnContext(ctx, "ackafter: requests get 503 until the database can be used", slog.String("name", p.name), slog.Any("error", err))
		return errNoDatabase
	}
	err := p.keys.form.Check(ctx, a.store)
	_, isMismatch := errors.AsType[*health.KeyFormMismatch](err)
	switch {
	case isMismatch && !slices.Contains(a.cfg.ChangedKeys, p.name):
		a.fail(&fatalError{fmt.Errorf("%w. To accept that instead, add the name to ackafter.Config.ChangedKeys", err)})
		return errMisconfigured
	case ctx.Err() != nil:
		return errNoDatabase
	case err != nil && !isMismatch: // With very many tenants it could fail for ever.
		a.cfg.Logger.WarnContext(ctx, "ackafter: the form of the stored keys could not be checked", slog.String("name", p.name), slog.Any("error", err))
	}
	p.keys.passed.Store(true)
	return nil
}

func (a *App[Tx]) hasFailed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.failure != nil
}
