package ackafter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxotel"
	"github.com/ackafter/ackafter/internal/applink"
	"github.com/ackafter/ackafter/internal/cron"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/text/loglimit"
	"github.com/ackafter/ackafter/outbox"
)

// Config configures an App. A nil *Config selects all defaults. New copies it.
type Config struct {
	// Logger is used by the App, and by every part whose own Config has no logger. Default: slog.Default().
	Logger *slog.Logger

	// Telemetry configures the metrics and spans. Default: OpenTelemetry's global providers, also if they are set later.
	Telemetry *inboxotel.Config

	// Outbox configures the outbox that all destinations share. Default: the defaults of outbox.Config, with the App's
	// telemetry.
	Outbox *outbox.Config
}

// App connects the consumers, HTTP endpoints and outbox destinations of one process, and runs them. Create it with New,
// add the parts, and call Run. All methods may be called concurrently.
//
// A part is a consumer, a job, a schedule, a webhook, an idempotency middleware or the outbox. The methods that add a part return
// no error, and never return nil. Instead the App collects their configuration errors ("mistakes"), and Run reports
// them all together.
type App[Tx any] struct {
	store     inbox.Store[Tx]
	cfg       Config
	telemetry *inboxotel.Telemetry
	commits   commitWatch
	harness   applink.Harness // nil outside of package apptest

	mu         sync.Mutex
	parts      []*part
	mistakes   []error            // the configuration errors that Run reports
	outbox     *outbox.Outbox[Tx] // nil without destinations
	publishers map[string]broker.Publisher
	scheduler  *cron.Scheduler // nil before Run, and without schedules
	accepted   []string        // the codes in the AcceptFindings of all parts
	state      inbox.State
	failure    error                   // what Run returns
	fail       context.CancelCauseFunc // stops Run; nil before Run

	started    chan struct{} // closed once Run has checked for configuration errors
	notRunning sync.Once     // logs the first request that is rejected because Run was not called
}

// part is one component that the App runs: a consumer, a job, a schedule, a webhook, a middleware or the outbox.
type part struct {
	kind, name string
	// These are nil if the part has a configuration error. Run calls each of the loops in a goroutine of its own.
	health inbox.HealthReporter
	loops  []func(ctx context.Context) error

	uses     tables.Use         // what it does with the tables
	consumer consumer           // nil for a middleware and the outbox
	check    *health.StartCheck // nil unless the part serves requests
	// register registers a middleware during check. It is nil for a webhook, whose consumer registers in its own loop.
	register func(context.Context) error

	opening atomic.Int64 // how many calls of an Opener have not returned yet
}

// The kinds of parts, as logs and errors name them.
const (
	kindConsumer   = "consumer"
	kindJob        = "job"
	kindSchedule   = "schedule"
	kindWebhook    = "webhook"
	kindMiddleware = "idempotent endpoint"
	kindOutbox     = "outbox"
)

func (p *part) String() string { return fmt.Sprintf("%s %q", p.kind, p.name) }

// runsJobs reports whether the outbox is the part's first source.
func (p *part) runsJobs() bool { return p.kind == kindJob || p.kind == kindSchedule }

// Health returns the part's health. It also reports sources that are still being opened, because the consumer does not
// know of them yet.
func (p *part) Health() inbox.Health {
	h := p.health.Health()
	switch {
	case p.opening.Load() == 0:
	case h.State == inbox.StateIdle:
		h.State = inbox.StateStarting
	case h.SourceErr == nil:
		h.SourceErr = errors.New("ackafter: a source is not open yet")
	}
	return h
}

// New returns an App on a store of package inboxpgx or inboxsql, whose pool the caller still owns. It does not use the
// database. It returns an error for a nil store, or if the meter provider rejects an instrument.
func New[Tx any](store inbox.Store[Tx], cfg *Config) (*App[Tx], error) {
	if primitives.IsNil(store) {
		return nil, errors.New("ackafter: store: must not be nil")
	}
	a := &App[Tx]{store: store, cfg: copyOf(cfg), state: inbox.StateIdle, started: make(chan struct{})}
	a.harness = applink.Of(store)
	a.cfg.Logger = loglimit.Logger(a.cfg.Logger)
	a.cfg.Outbox = new(copyOf(a.cfg.Outbox))
	a.publishers = map[string]broker.Publisher{}
	var err error
	if a.telemetry, err = inboxotel.New(a.cfg.Telemetry); err != nil {
		return nil, fmt.Errorf("ackafter: %w", err)
	}
	return a, nil
}

// add registers p under its name, and records its configuration errors for Run.
func (a *App[Tx]) add(p *part, mistakes ...error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if other := a.find(p.name); other != nil {
		advice := "to share it, see AlsoConsume and Middleware"
		if p.runsJobs() {
			advice = "choose another name"
		}
		mistakes = append(mistakes, fmt.Errorf("the name belongs to an earlier %s, so one handler would take the other's keys and parked messages; %s", other.kind, advice))
	}
	a.note(p.String(), mistakes...)
	if a.fail != nil {
		p.health = nil // Run has already started and has not checked p, so p must serve no request.
	}
	a.parts = append(a.parts, p)
}

// find returns the part that stores its keys under this name, or nil. The caller holds a.mu.
func (a *App[Tx]) find(name string) *part {
	for _, p := range a.parts {
		if p.name == name && p.kind != kindOutbox {
			return p
		}
	}
	return nil
}

// note records the configuration errors of adding what, so that Run can report them. It ignores nil errors. If Run has
// already started, note makes it fail, even without an error. The caller holds a.mu.
func (a *App[Tx]) note(what string, mistakes ...error) {
	if a.fail != nil {
		a.fail(&fatalError{fmt.Errorf("%s: was added after Run had started", what)})
	}
	for _, err := range mistakes {
		if err != nil {
			a.mistakes = append(a.mistakes, fmt.Errorf("%s: %w", what, err))
		}
	}
}

// inboxConfig returns a copy of cfg with the App's logger and telemetry.
func (a *App[Tx]) inboxConfig(cfg *inbox.Config) *inbox.Config {
	c := copyOf(cfg)
	c.Logger = cmp.Or(c.Logger, a.cfg.Logger)
	c.Hooks = a.withOwnHooks(c.Hooks)
	if a.harness != nil {
		a.harness.ConfigureConsumer(&c)
	}
	a.accept(c.AcceptFindings)
	return &c
}

// accept records a part's AcceptFindings, the codes of the warnings that the user has accepted. The outbox accepts them
// too, because it shares the part's database.
func (a *App[Tx]) accept(codes []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.accepted = append(a.accepted, codes...)
}

// withOwnHooks returns hooks with the App's own hooks added. It leaves out the App's telemetry if hooks already
// contains a Telemetry, because two would count everything twice.
func (a *App[Tx]) withOwnHooks(hooks []inbox.Hook) []inbox.Hook {
	hooks = append(slices.Clip(hooks), &a.commits)
	for _, hook := range hooks {
		if _, isTelemetry := hook.(*inboxotel.Telemetry); isTelemetry {
			return hooks
		}
	}
	return append([]inbox.Hook{a.telemetry}, hooks...)
}

// copyOf returns the value of p, or the zero value.
func copyOf[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}

// isSameFunc reports whether f is the top-level function g.
func isSameFunc[F any](f, g F) bool {
	return reflect.ValueOf(f).Pointer() == reflect.ValueOf(g).Pointer()
}

// mistakeIf returns an error with text if the condition holds.
func mistakeIf(condition bool, text string) error {
	if condition {
		return errors.New(text)
	}
	return nil
}
