package ackafter

import (
	"context"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/applink"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/relaylink"
)

// This file supports package apptest. Its test harness replaces the sources and publishers of an App, so that a test
// needs no broker. The type App is declared in app.go.

// unlessReplaced returns open, or under a test harness an Opener for the harness's source. A job's first source is the
// outbox table, which is never replaced.
func (a *App[Tx]) unlessReplaced(p *part, open Opener) Opener {
	if isOwnSource := p.runsJobs() && len(p.loops) == 0; a.harness == nil || isOwnSource {
		return open
	}
	source := a.harness.Source(p.name)
	return func(context.Context) (broker.Source, error) { return source, nil }
}

// startHarness replaces the publishers with those of the test harness, and tells the harness what the App runs. It does
// nothing without a harness. The caller holds a.mu.
func (a *App[Tx]) startHarness() {
	if a.harness == nil {
		return
	}
	for name := range a.publishers {
		a.publishers[name] = a.harness.Publisher(name)
	}
	app := applink.App{Jobs: map[string]string{}}
	for _, p := range a.parts {
		if p.consumer != nil {
			app.Runs += len(p.loops)
		}
		if p.runsJobs() {
			app.Jobs[driver.JobDestination(p.name)] = p.name
		}
	}
	if a.outbox != nil {
		app.WakeOutbox = relaylink.Of(a.outbox).Wake
	}
	if a.scheduler != nil {
		app.MakeSlots = a.scheduler.MakeSlots
	}
	a.harness.Starting(app)
}
