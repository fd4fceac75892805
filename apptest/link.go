package apptest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/applink"
	"github.com/ackafter/ackafter/internal/loop/looplink"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/webhook"
)

// link connects the App to its Harness. The App calls it, from any goroutine, to get its configuration overrides and
// its fake sources and publishers, and to report its progress. It is also a hook of every consumer and middleware.
type link struct {
	*clock

	// changed gets a signal for each step of work, both before and after the App releases that work. So if the Harness
	// finds no work, and no signal has arrived during its search, the App is really idle.
	changed chan struct{}

	mu       sync.Mutex
	parts    parts
	paused   map[string]bool // the destinations that an operator has paused
	handlers map[*string]bool
	handled  []delivery // handled messages that the Harness has yet to deliver a second time
	history  []delivery // all handled messages, for Repair
	panics   []handlerPanic
}

// parts is what the Harness knows of the App. It does not change once all consumers run.
type parts struct {
	app        *applink.App // nil before the start
	loops      map[string][]looplink.Loop
	sources    map[string]*source
	publishers map[string]*publisher
	keyHeaders map[string]string // the header with the idempotency key, by middleware name
	purges     bool              // a consumer or middleware deletes expired keys
}

var (
	_ applink.Harness  = (*link)(nil)
	_ looplink.Harness = (*link)(nil)
	_ inbox.OnHandle   = (*link)(nil)
	_ inbox.OnBatch    = (*link)(nil)
	_ inbox.OnOutcome  = (*link)(nil)
	_ inbox.OnRetry    = (*link)(nil)
)

func newLink() *link {
	return &link{clock: newClock(), changed: make(chan struct{}, 1), handlers: map[*string]bool{}, parts: parts{
		loops: map[string][]looplink.Loop{}, sources: map[string]*source{}, publishers: map[string]*publisher{}, keyHeaders: map[string]string{},
	}}
}

// started returns the parts, or nil until all consumers run.
func (l *link) started() *parts {
	l.mu.Lock()
	defer l.mu.Unlock()
	runs := 0
	for _, loops := range l.parts.loops {
		runs += len(loops)
	}
	if l.parts.app == nil || runs < l.parts.app.Runs {
		return nil
	}
	return &l.parts
}

// notDurable lists the findings (warnings of the checks at a start) about a PostgreSQL server that is tuned for tests.
// The Harness accepts them, because they would otherwise appear in every test's log.
var notDurable = []string{"fsync", "full_page_writes", "unlogged"}

// ConfigureConsumer turns off what would wait for the real clock, or reach a broker.
func (l *link) ConfigureConsumer(cfg *inbox.Config) {
	cfg.Hooks = append(slices.Clip(cfg.Hooks), l)
	cfg.AcceptFindings = slices.Concat(cfg.AcceptFindings, notDurable)
	cfg.Parking.Hold = time.Nanosecond
	cfg.Parking.Poll = max(cfg.Parking.Poll, 0)
	cfg.Parking.DeadRetention = -1
	cfg.Parking.CopyDead = nil
	cfg.CircuitBreaker = false
	cfg.RateLimit = min(cfg.RateLimit, 0) // A negative one stays an error.
	cfg.RecordReplays = -1
	cfg.ShutdownTimeout = -1
	l.mu.Lock()
	defer l.mu.Unlock()
	l.parts.purges = l.parts.purges || cfg.Purge.Every >= 0
}

// ConfigureWebhook makes the response wait for the handler, however slow the machine is.
func (*link) ConfigureWebhook(cfg *webhook.Config) {
	if cfg.RespondWithin >= 0 {
		cfg.RespondWithin = 24 * time.Hour
	}
}

func (l *link) ConfigureMiddleware(name string, cfg *idempotency.Config) {
	cfg.Hooks = append(slices.Clip(cfg.Hooks), l)
	cfg.AcceptFindings = slices.Concat(cfg.AcceptFindings, notDurable)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.parts.keyHeaders[name] = cmp.Or(cfg.Header, idempotency.HeaderKey)
	l.parts.purges = true
}

// Source returns the replacement for one of a consumer's sources. Only the consumer's first source gets the test's
// messages. Further ones, from AlsoConsume, stay idle.
func (l *link) Source(consumer string) broker.Source {
	s := newSource(consumer, l.Changed)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.parts.sources[consumer] = cmp.Or(l.parts.sources[consumer], s)
	return s
}

func (l *link) Publisher(destination string) broker.Publisher {
	p := &publisher{}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.parts.publishers[destination] = p
	return p
}

func (l *link) Starting(app applink.App) {
	defer l.Changed()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.parts.app = &app
}

func (l *link) Running(consumer string, loop looplink.Loop) {
	defer l.Changed()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.parts.loops[consumer] = append(l.parts.loops[consumer], loop)
}

func (l *link) Changed() { primitives.Notify(l.changed) }

func (l *link) OnBatch(context.Context, inbox.BatchEvent) { l.Changed() }

// OnHandle records which handlers are running, so that the error after a timeout can name them. It also gives
// each handler the test's clock.
func (l *link) OnHandle(ctx context.Context, e inbox.HandleEvent) (context.Context, func(error)) {
	text := fmt.Sprintf("the handler of %q runs for the key %q", e.Consumer, e.Messages[0].MessageKey)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.handlers[&text] = true
	return applink.WithClock(ctx, l.Now), func(error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.handlers, &text)
	}
}

func (l *link) runningHandlers() (texts []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for text := range maps.Keys(l.handlers) {
		texts = append(texts, *text)
	}
	return texts
}
