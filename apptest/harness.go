package apptest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/applink"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

const defaultTimeout = time.Minute

// Config configures a Harness. A nil *Config selects all defaults. NewWithConfig copies it.
type Config struct {
	// App is the App's Config. Default: its defaults, except that warnings and errors go to the test's log.
	App *ackafter.Config

	// Timeout is how long the App may stay busy before the test fails. It starts anew with each call, and with each due
	// time within Advance. Default: one minute. A negative value fails the test.
	Timeout time.Duration
}

// Harness runs one App for one test. Create it with New. Call its methods from the test's goroutine, one at a time. They
// return no errors: a wrong name, a failure of the App or of the database, and Config.Timeout end the test with Fatal.
type Harness struct {
	t       testing.TB
	timeout time.Duration
	store   driver.Tables
	db      sqlstore.DB
	mux     *http.ServeMux
	link    *link

	ctx        context.Context // is canceled at the end. Unlike the test's, it lasts during the last checks.
	goroutines sync.WaitGroup
	stopped    chan struct{} // is closed when Run has returned runErr
	runErr     error

	pauses    []driver.Pause      // the operator's pauses, as the App's consumers and relay last read them
	askedOf   map[int64]bool      // the parked rows that the test has seen, and whether they were dead
	askedKeys map[messageKey]bool // the messages of those rows
	gaveUp    bool
}

// New runs an App on store for the duration of the test. It is [NewWithConfig] with the default Config.
func New[Tx any](t testing.TB, store inbox.Store[Tx], wire func(app *ackafter.App[Tx], api *http.ServeMux) error) *Harness {
	t.Helper()
	return NewWithConfig(t, store, wire, nil)
}

// NewWithConfig creates an App on a migrated store, lets wire add its parts and mount its endpoints, and runs it until the
// end of the test. It returns when the App has started and is idle. The openers that wire passes are never called,
// and may be nil.
//
// It ends the test if wire or App.Run returns an error. The Harness changes the times in the store's tables, so no other
// test may use them meanwhile: it ends the test if another test runs a Harness on the same store. Close the pool with
// t.Cleanup and not with defer, because the last checks need it.
func NewWithConfig[Tx any](t testing.TB, store inbox.Store[Tx], wire func(app *ackafter.App[Tx], api *http.ServeMux) error, cfg *Config) *Harness {
	t.Helper()
	c := *cmp.Or(cfg, &Config{})
	switch {
	case primitives.IsNil(store), wire == nil:
		t.Fatalf("apptest: store and wire must not be nil")
	case c.Timeout < 0:
		t.Fatalf("apptest: config: Timeout = %v: must not be negative", c.Timeout)
	}
	reserve(t, store)
	db, _ := store.SQLPool().(sqlstore.DB)
	h := &Harness{
		t: t, timeout: cmp.Or(c.Timeout, defaultTimeout), store: store, db: db, mux: http.NewServeMux(), link: newLink(),
		stopped: make(chan struct{}), askedOf: map[int64]bool{}, askedKeys: map[messageKey]bool{},
	}
	log := &testLog{out: t.Output()}
	t.Cleanup(log.close)
	appConfig := *cmp.Or(c.App, &ackafter.Config{})
	appConfig.Logger = cmp.Or(appConfig.Logger, slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn})))
	app, err := ackafter.New(linkedStore(store, h.link), &appConfig)
	if err == nil {
		err = wire(app, h.mux)
	}
	if err != nil {
		t.Fatalf("apptest: wire: %v", err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	h.ctx = applink.WithClock(ctx, h.Now)
	h.goroutines.Go(func() {
		defer close(h.stopped)
		h.runErr = app.Run(ctx)
	})
	t.Cleanup(func() {
		t.Helper()
		defer h.stop(cancel)
		h.checkEnd()
	})
	h.Wait()
	return h
}

// users maps each store to the name of the test that is running a Harness on it.
var users sync.Map

// reserve ends the test if another test is running a Harness on the store. Each Harness would make the other's timers
// due, and take its jobs and messages. reserve cannot detect two different stores that use the same tables.
func reserve(t testing.TB, store any) {
	t.Helper()
	if !reflect.ValueOf(store).Comparable() {
		return
	}
	switch user, inUse := users.LoadOrStore(store, t.Name()); {
	case !inUse:
		t.Cleanup(func() { users.Delete(store) })
	case user != t.Name():
		t.Fatalf("apptest: %s still runs an App on this store: give each test a database of its own", user)
	}
}

// stop stops the App, and waits for it and for the requests.
func (h *Harness) stop(cancel func()) {
	h.t.Helper()
	cancel()
	ended := make(chan struct{})
	go func() { // This goroutine outlives the test only if a handler does.
		h.goroutines.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		if h.runErr != nil && !h.gaveUp {
			h.t.Errorf("apptest: the App has failed: %v", h.runErr)
		}
	case <-time.After(max(h.timeout, defaultTimeout)):
		h.t.Errorf("apptest: the App does not stop: a handler ignores its context")
	}
}

// must ends the test after an error.
func (h *Harness) must(call string, err error) {
	h.t.Helper()
	if err != nil {
		h.gaveUp = true
		h.t.Fatalf("apptest: %s: %v", call, err)
	}
}

var errTimeout = errors.New("the timeout has passed (see Config.Timeout)")

// limited returns a context that ends after Config.Timeout, for one wait until the App is idle.
func (h *Harness) limited() (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(h.ctx, h.timeout, errTimeout)
}

// checkName returns an error that lists the known names, unless name is one.
func checkName[V any](kind, name string, known map[string]V) error {
	if _, ok := known[name]; ok {
		return nil
	}
	return fmt.Errorf("the App has no %s %q, only %q", kind, name, slices.Sorted(maps.Keys(known)))
}

// testLog writes to the test's log. It drops the lines that an abandoned handler writes after the end of the test,
// because writing them would panic.
type testLog struct {
	mu  sync.Mutex
	out io.Writer
}

func (l *testLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.out.Write(line)
}

func (l *testLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.out = io.Discard
}
