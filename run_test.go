package ackafter_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
)

// A program that says "go app.Run(ctx)" has only the log.
func TestRunLogsItsFailureOnce(t *testing.T) {
	t.Parallel()
	type app = *ackafter.App[*sql.Tx]
	for want, add := range map[string]func(a app){
		"must not be nil":    func(a app) { a.Consume("ledger", nil, eventID, book, nil) },
		"tables are missing": func(a app) { a.Idempotent("api", customerOf, pay, nil) },
		"no such topic": func(a app) {
			a.Consume("ledger", func(context.Context) (broker.Source, error) { return nil, errors.New("no such topic") }, eventID, book, nil)
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			r := newRigWithoutTables(t)
			a := r.newApp()
			add(a)
			r.fails(a, want)
			if strings.Count(r.logged(), "level=ERROR") != 1 || !strings.Contains(r.logged(), want) {
				t.Errorf("the log is:\n%s", r.logged())
			}
		})
	}
}

func TestRunWarnsIfADeadlineStopsIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	app.Consume("ledger", brokerIsDown[broker.Source], eventID, book, nil)
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	must(0, app.Run(ctx))
	r.has(r.logged(), "level=WARN", "the deadline of Run's context")
}

func TestFailureShowsWhileAnOpenerIgnoresTheStop(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	outer, release := context.WithCancel(t.Context())
	opening := make(chan struct{})
	app.Consume("ledger", func(context.Context) (broker.Source, error) {
		close(opening)
		return brokerIsDown[broker.Source](outer)
	}, eventID, book, nil)
	app.Consume("mailer", func(context.Context) (broker.Source, error) {
		<-opening
		return nil, errors.New("no such topic")
	}, eventID, book, nil)
	ended := make(chan error, 1)
	go func() { ended <- app.Run(outer) }()
	r.eventually("/livez fails", func() bool { return strings.HasPrefix(r.get(app.Probes(), "/livez"), "503 ") })
	release()
	r.has((<-ended).Error(), "no such topic")
}

func TestEndpointAddedAfterTheStopServesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	app.Webhook("stripe", stripe, book, nil)
	r.start(app)()
	r.wantStatus(r.post(app.Idempotent("api", nil, pay, nil), "/pay", "ann"), http.StatusServiceUnavailable)
	r.wantBookings("")
}
