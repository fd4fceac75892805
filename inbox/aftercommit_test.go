package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

// afterCalls records the calls of functions that were given to AfterCommit.
type afterCalls struct {
	mu    sync.Mutex
	names []string
}

func (a *afterCalls) register(ctx context.Context, name string) error {
	return inbox.AfterCommit(ctx, func(ctx context.Context) error {
		a.mu.Lock()
		defer a.mu.Unlock()
		if ctx.Err() == nil {
			a.names = append(a.names, name)
		}
		return nil
	})
}

func (a *afterCalls) want(t *testing.T, want ...string) {
	t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	if !slices.Equal(a.names, want) {
		t.Errorf("called after the commit: %q, want %q", a.names, want)
	}
}

// forProcess returns a consumer that logs to r.logs, and does not run it.
func (r *rig) forProcess(name string, h handler) *inbox.Consumer[*fakeTx] {
	r.t.Helper()
	c, err := inbox.New(r.store, name, keyfunc.JSON("id"), h, &inbox.Config{Logger: slog.New(slog.NewTextHandler(r.logs, nil))})
	if err != nil {
		r.t.Fatal(err)
	}
	return c
}

func (r *rig) wantLogged(text string, want int) {
	r.t.Helper()
	if got := strings.Count(r.logs.String(), text); got != want {
		r.t.Errorf("%q was logged %d times, want %d:\n%s", text, got, want, r.logs)
	}
}

// The first run of a-2 meets trouble. Only a run whose commit was confirmed has its function called.
func TestAfterCommitFollowsItsOwnRun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		result func(tx *fakeTx) error
		op     string
		fault  error
		want   []string
	}{
		"skip":           {result: func(*fakeTx) error { return inbox.Skip("old") }, want: []string{"run 1"}},
		"error":          {result: func(*fakeTx) error { return errSQL }, want: []string{"run 2"}},
		"panic":          {result: func(*fakeTx) error { panic("no") }, want: []string{"run 2"}},
		"swallowed":      {result: func(tx *fakeTx) error { _ = tx.Fail(); return nil }, want: []string{"run 2"}},
		"dead":           {result: func(*fakeTx) error { return inbox.Permanent(errSQL) }},
		"yielded":        {op: "finish", fault: inbox.ErrYielded, want: []string{"run 2"}},
		"commit refused": {op: "commit", fault: errDeadlock, want: []string{"run 2"}},
		"commit lost":    {op: "commit", fault: inbox.ErrCommitUnknown, want: []string{"run 2"}},
		"response lost":  {op: "committed", fault: inbox.ErrCommitUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withAndWithoutBatches(t, func(t *testing.T, r *rig) {
				var calls afterCalls
				var runs atomic.Int64
				var struck atomic.Bool
				r.store.fault = func(op string, _ []string) error {
					if op == c.op && runs.Load() == 1 && !struck.Swap(true) {
						return c.fault
					}
					return nil
				}
				r.publish("a-1", "a-2", "a-3", "a-2")
				r.start(func(ctx context.Context, tx *fakeTx, m *inbox.Message) error {
					if m.MessageKey != "a-2" {
						return nil
					}
					run := runs.Add(1)
					err := calls.register(ctx, fmt.Sprint("run ", run))
					if run == 1 && c.result != nil {
						return c.result(tx)
					}
					return err
				}, nil)
				r.drain()
				_ = r.end()
				calls.want(t, c.want...)
				if errors.Is(c.fault, inbox.ErrCommitUnknown) {
					r.wantLogged("work after the commit was dropped", 1)
				}
			})
		})
	}
}

func TestAfterCommitInBulk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var calls afterCalls
		r.publish("a-1", "a-2", "a-bad", "a-3")
		r.startBulk(func(c *inbox.Config) (*inbox.Consumer[*fakeTx], error) {
			return inbox.NewBulk(r.store, "billing", keyfunc.JSON("id"), func(ctx context.Context, _ *fakeTx, ms []*inbox.Message) (err error) {
				for _, m := range ms {
					err = errors.Join(err, calls.register(ctx, m.MessageKey))
					if m.MessageKey == "a-bad" {
						return inbox.Permanent(errSQL)
					}
				}
				return err
			}, c)
		}, batched(nil))
		r.drain()
		_ = r.end()
		calls.want(t, "a-1", "a-2", "a-3")
	})
}

func TestAfterCommitCannotHarmTheMessage(t *testing.T) {
	t.Parallel()
	for logged, fn := range map[string]func(context.Context) error{
		"cache is away":     func(context.Context) error { return errors.New("cache is away") },
		"panic: no cache":   func(context.Context) error { panic("no cache") },
		"runtime.Goexit":    func(context.Context) error { runtime.Goexit(); return nil },
		"deadline exceeded": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
		"and still runs":    func(ctx context.Context) error { <-time.After(time.Minute); return ctx.Err() },
	} {
		t.Run(logged, func(t *testing.T) {
			t.Parallel()
			withAndWithoutBatches(t, func(t *testing.T, r *rig) {
				var calls afterCalls
				r.publish("a-1", "a-2")
				r.start(func(ctx context.Context, tx *fakeTx, m *inbox.Message) error {
					return errors.Join(inbox.AfterCommit(ctx, fn), calls.register(ctx, m.MessageKey), tx.Write(m.MessageKey))
				}, &inbox.Config{HandlerTimeout: time.Second})
				r.drain()
				<-time.After(time.Hour)
				_ = r.end()
				r.wantEffects("a-1", "a-2")
				calls.want(t, "a-1", "a-2")
				r.wantLogged(logged, 2)
				if counted, free := r.seen.counted(); counted+free > 0 {
					t.Errorf("%d retries, want none", counted+free)
				}
			})
		})
	}
}

// The ack does not wait for the functions, and a stop does for ShutdownTimeout.
func TestAfterCommitAtShutdown(t *testing.T) {
	t.Parallel()
	withAndWithoutBatches(t, func(t *testing.T, r *rig) {
		var calls afterCalls
		slow := func(ctx context.Context) error {
			select {
			case <-ctx.Done():
			case <-time.After(2 * time.Second):
			}
			return nil
		}
		r.publish("a")
		r.start(func(ctx context.Context, _ *fakeTx, _ *inbox.Message) error {
			return errors.Join(inbox.AfterCommit(ctx, slow), calls.register(ctx, "in time"), inbox.AfterCommit(ctx, slow), calls.register(ctx, "late"))
		}, &inbox.Config{ShutdownTimeout: 3 * time.Second})
		r.drain()
		calls.want(t)
		start := time.Now()
		if err := r.end(); err != nil || time.Since(start) != 3*time.Second {
			t.Errorf("Run = %v after %v, want nil after 3s", err, time.Since(start))
		}
		calls.want(t, "in time")
		r.wantLogged("work after the commit was dropped", 1)
	})
}

func TestAfterCommitBoundsHangingFunctions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		var started atomic.Int64
		c := newRig(t).forProcess("billing", func(ctx context.Context, _ *fakeTx, _ *inbox.Message) error {
			return inbox.AfterCommit(ctx, func(context.Context) error {
				started.Add(1)
				<-release
				return nil
			})
		})
		for i := range 121 {
			if i == 120 {
				close(release)
				synctest.Wait()
			}
			if _, err := c.Process(t.Context(), message(fmt.Sprint(i), "")); err != nil {
				t.Fatal(err)
			}
		}
		if started.Load() != 101 {
			t.Errorf("%d functions started, want 100 that hang and one after they have returned", started.Load())
		}
	})
}

func TestAfterCommitInNestedHandler(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var calls afterCalls
	inner := r.forProcess("inner", func(ctx context.Context, _ *fakeTx, _ *inbox.Message) error { return calls.register(ctx, "inner") })
	outer := r.forProcess("outer", func(ctx context.Context, _ *fakeTx, m *inbox.Message) error {
		_, err := inner.Process(ctx, &m.Message)
		calls.want(t) // This handler holds a connection.
		return errors.Join(err, calls.register(ctx, "outer"), errSQL)
	})
	if _, err := outer.Process(t.Context(), message("a", "")); !errors.Is(err, errSQL) {
		t.Fatal(err)
	}
	calls.want(t, "inner")
}

func TestAfterCommitContexts(t *testing.T) {
	t.Parallel()
	type key struct{}
	r := newRig(t)
	var calls afterCalls
	caller, cancel := context.WithCancel(context.WithValue(t.Context(), key{}, "caller"))
	defer cancel()
	if err := calls.register(caller, "outside"); !errors.Is(err, inbox.ErrNoHandler) {
		t.Errorf("outside a handler: %v, want ErrNoHandler", err)
	}
	c := r.forProcess("billing", func(ctx context.Context, _ *fakeTx, _ *inbox.Message) error {
		if inbox.AfterCommit(ctx, nil) == nil {
			t.Error("a nil function was accepted")
		}
		err := inbox.AfterCommit(context.WithValue(ctx, key{}, "handler"), func(after context.Context) error {
			cancel()
			if got := after.Value(key{}); got != "caller" {
				t.Errorf("the context has the value of %v, want the caller's", got)
			}
			if err := calls.register(after, "from a function"); !errors.Is(err, inbox.ErrNoHandler) {
				t.Errorf("in a function: %v, want ErrNoHandler", err)
			}
			if err := calls.register(ctx, "late"); err == nil || errors.Is(err, inbox.ErrNoHandler) {
				t.Errorf("after the run: %v, want an error other than ErrNoHandler", err)
			}
			return nil
		})
		return errors.Join(err, calls.register(ctx, "after the caller has gone"))
	})
	if _, err := c.Process(caller, message("a", "")); err != nil {
		t.Fatal(err)
	}
	calls.want(t, "after the caller has gone")
}
