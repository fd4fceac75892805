package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
)

// pausingStore adds stored pauses to the fake store.
type pausingStore struct {
	*fakeStore
	guard  sync.Mutex
	pauses []driver.Pause
}

func (s *pausingStore) Pauses(_ context.Context, ofWorkers bool) ([]driver.Pause, error) {
	if err := s.try("pauses"); err != nil {
		return nil, err
	}
	s.guard.Lock()
	defer s.guard.Unlock()
	return slices.DeleteFunc(slices.Clone(s.pauses), func(p driver.Pause) bool {
		return p.Worker != "" && !ofWorkers || !p.Until.IsZero() && time.Until(p.Until) <= 0
	}), nil
}

func (s *pausingStore) SavePause(ctx context.Context, p driver.Pause, length time.Duration) (driver.Pause, error) {
	_, _ = s.EndPause(ctx, p)
	if p.Since = time.Now(); length > 0 {
		p.Until = p.Since.Add(length)
	}
	s.guard.Lock()
	defer s.guard.Unlock()
	s.pauses = append(s.pauses, p)
	return p, nil
}

func (s *pausingStore) EndPause(_ context.Context, p driver.Pause) (bool, error) {
	s.guard.Lock()
	defer s.guard.Unlock()
	before := len(s.pauses)
	s.pauses = slices.DeleteFunc(s.pauses, func(o driver.Pause) bool { return o.Worker == p.Worker && o.Consumer == p.Consumer })
	return len(s.pauses) < before, nil
}

var (
	byOperator    = driver.Pause{Consumer: "billing", Reason: inbox.PauseOperator, Note: "migrating"}
	errDependency = errors.New("gateway: connection refused")
)

// fleet runs instances of one consumer, whose handler calls a dependency, inside a synctest bubble.
type fleet struct {
	*rig
	pauses    *pausingStore
	instances []*inbox.Consumer[*fakeTx]
	down      atomic.Bool

	mu    sync.Mutex
	calls map[int][]time.Time // of the handler, by instance
}

func newFleet(r *rig) *fleet {
	return &fleet{rig: r, pauses: &pausingStore{fakeStore: r.store}, calls: map[int][]time.Time{}}
}

// call is a handler whose dependency takes 10 ms. Keys that begin with "poison" always fail.
func (f *fleet) call(_ context.Context, tx *fakeTx, m *inbox.Message) error {
	<-time.After(10 * time.Millisecond)
	if f.down.Load() || strings.HasPrefix(m.MessageKey, "poison") {
		return errDependency
	}
	return tx.Write(m.MessageKey)
}

// add creates an instance that does not run.
func (f *fleet) add(h handler, cfg inbox.Config) *inbox.Consumer[*fakeTx] {
	f.t.Helper()
	i := len(f.instances)
	cfg.Worker, cfg.Hooks, cfg.Logger = fmt.Sprint("instance ", i), []inbox.Hook{f.seen}, slog.New(slog.NewTextHandler(f.logs, &slog.HandlerOptions{Level: slog.LevelError}))
	if f.batches {
		batched(&cfg)
	}
	c, err := inbox.New(f.pauses, "billing", keyfunc.JSON("id"), func(ctx context.Context, tx *fakeTx, m *inbox.Message) error {
		f.mu.Lock()
		f.calls[i] = append(f.calls[i], time.Now())
		f.mu.Unlock()
		return h(ctx, tx, m)
	}, &cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	f.instances = append(f.instances, c)
	return c
}

// run starts n instances, which stop at the end of the test.
func (f *fleet) run(n int, h handler, cfg inbox.Config) {
	f.t.Helper()
	for range n {
		c, done := f.add(h, cfg), make(chan error, 1)
		f.src = f.queue.Source()
		src := f.src
		go func() { done <- c.Run(f.t.Context(), src) }()
		f.done = done
		f.t.Cleanup(func() {
			if err := <-done; err != nil {
				f.t.Error(err)
			}
		})
	}
}

// backlog publishes n messages in a number of lanes, and returns their keys.
func (f *fleet) backlog(name string, n, lanes int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("%s%d-%05d", name, i%lanes, i))
	}
	f.publish(keys...)
	return keys
}

// callsSince returns the times of each instance's calls of the handler from a time on.
func (f *fleet) callsSince(since time.Time) (all [][]time.Time, n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, times := range f.calls {
		times = slices.DeleteFunc(slices.Clone(times), since.After)
		all, n = append(all, times), n+len(times)
	}
	return all, n
}

func (f *fleet) effects() int {
	effects, _, _ := f.store.state()
	return len(effects)
}

func (f *fleet) wantOrder() {
	f.t.Helper()
	effects, _, _ := f.store.state()
	last := map[string]string{}
	for _, e := range effects {
		lane, _, _ := strings.Cut(e, "-")
		if e < last[lane] {
			f.t.Fatalf("%s ran after %s", e, last[lane])
		}
		last[lane] = e
	}
}

// wantPaused checks that every instance is ready and paused for the reason, or with "" for none.
func (f *fleet) wantPaused(reason inbox.PauseReason) {
	f.t.Helper()
	for _, c := range f.instances {
		h := c.Health()
		warns := slices.ContainsFunc(h.Warnings(), func(w string) bool { return strings.HasPrefix(w, "paused since") })
		if !h.Ready() || warns != (reason != "") || reason != "" && (len(h.Pauses) != 1 || h.Pauses[0].Reason != reason) {
			f.t.Fatalf("want the pause %q: %+v, problems %q, warnings %q", reason, h.Pauses, h.Problems(), h.Warnings())
		}
	}
}
