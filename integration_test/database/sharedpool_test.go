package database_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	pipelines "github.com/ackafter/ackafter/pipeline"
)

// sharedPool is one pool of four connections, pgx's default on a small machine. Each part gets a store
// of its own on it.
type sharedPool struct {
	consumer func(name string, handler func(context.Context) error, cfg inbox.Config) sharedConsumer
	steps    func(name string, step func(context.Context) error) sharedConsumer
	api      func(handler func(context.Context) error) http.Handler
	exec     func(ctx context.Context, query string) error // on the pool, not in a transaction
}

type sharedConsumer interface {
	inbox.HealthReporter
	Run(context.Context, broker.Source) error
	Process(context.Context, *broker.Message) (inbox.Result, error)
}

func newSharedPool[Tx any](t *testing.T, store func() inbox.Store[Tx], exec func(context.Context, string) error) sharedPool {
	t.Helper()
	return sharedPool{
		exec: exec,
		consumer: func(name string, handler func(context.Context) error, cfg inbox.Config) sharedConsumer {
			cfg.Logger = kit.Discard
			return kit.OrFatal(inbox.New(store(), name, keyfunc.MessageID(), func(ctx context.Context, _ Tx, _ *inbox.Message) error { return handler(ctx) }, &cfg))(t)
		},
		steps: func(name string, step func(context.Context) error) sharedConsumer {
			return kit.OrFatal(pipelines.New(store(), name, keyfunc.MessageID(), func(ctx context.Context, run *pipelines.Run[Tx], _ *inbox.Message) error {
				_, err := run.Tx(ctx, "step", func(ctx context.Context, _ Tx, _ pipelines.Step) (bool, error) { return true, step(ctx) })
				return err
			}, &pipelines.Config{Inbox: &inbox.Config{Logger: kit.Discard}}))(t)
		},
		api: func(handler func(context.Context) error) http.Handler {
			// Wait is long because a loaded machine is slow. A deadlock outlasts any wait.
			keys := kit.OrFatal(idempotency.New(store(), "api", &idempotency.Config{SharedKeys: true, Logger: kit.Discard, Wait: time.Minute}))(t)
			return keys.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if err := handler(r.Context()); err != nil {
					http.Error(w, err.Error(), http.StatusInternalServerError)
					return
				}
				w.WriteHeader(http.StatusOK)
			}))
		},
	}
}

func onSQL(t *testing.T, db *sql.DB) sharedPool {
	t.Helper()
	t.Cleanup(func() { _ = db.Close() })
	return newSharedPool(t, func() inbox.Store[*sql.Tx] { return kit.OrFatal(inboxsql.New(db))(t) }, func(ctx context.Context, query string) error {
		_, err := db.ExecContext(ctx, query)
		return err
	})
}

// sharedPools opens each kind of pool on PostgreSQL.
var sharedPools = map[string]func(*testing.T, *pgxpool.Config) sharedPool{
	"pgx": func(t *testing.T, config *pgxpool.Config) sharedPool {
		pool := poolOfFour(t, config)
		return newSharedPool(t, func() inbox.Store[pgx.Tx] { return kit.OrFatal(inboxpgx.New(pool))(t) }, func(ctx context.Context, query string) error {
			_, err := pool.Exec(ctx, query)
			return err
		})
	},
	"sql": func(t *testing.T, config *pgxpool.Config) sharedPool {
		db := stdlib.OpenDB(*config.ConnConfig)
		db.SetMaxOpenConns(4)
		db.SetMaxIdleConns(4)
		return onSQL(t, db)
	},
	"sql on a pgx pool": func(t *testing.T, config *pgxpool.Config) sharedPool {
		db := stdlib.OpenDBFromPool(poolOfFour(t, config))
		db.SetMaxOpenConns(4)
		return onSQL(t, db)
	},
}

func poolOfFour(t *testing.T, config *pgxpool.Config) *pgxpool.Pool {
	t.Helper()
	config.MaxConns = 4
	pool := kit.OrFatal(pgxpool.NewWithConfig(t.Context(), config))(t)
	t.Cleanup(pool.Close)
	return pool
}

func onEachPool(t *testing.T, test func(*testing.T, sharedPool)) {
	t.Helper()
	for name, open := range sharedPools {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "pgx" {
				testenv.Slow(t)
			}
			test(t, open(t, kit.OrFatal(pgxpool.ParseConfig(pgtest.Schema(t, pgtest.Server(t)).Address(t)))(t)))
		})
	}
}

// runBacklog runs c on n new messages until the test ends.
func runBacklog(t *testing.T, c sharedConsumer, n int) *memory.Queue {
	t.Helper()
	queue := memory.New(c.Health().Consumer, nil)
	for i := range n {
		queue.Publish(&broker.Message{ID: fmt.Sprint(i)})
	}
	runOn(t, queue, c)
	return queue
}

// runOn runs c on queue until the test ends.
func runOn(t *testing.T, queue *memory.Queue, c sharedConsumer) {
	t.Helper()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := c.Run(t.Context(), queue.Source()); err != nil {
			t.Error(err)
		}
	})
}

func sendRequest(ctx context.Context, api http.Handler, key string) error {
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", strings.NewReader("{}"))
	r.Header.Set(idempotency.HeaderKey, key)
	w := httptest.NewRecorder()
	if api.ServeHTTP(w, r); w.Code != http.StatusOK {
		return fmt.Errorf("request %s: %d %s", key, w.Code, w.Body)
	}
	return nil
}

func processID(ctx context.Context, c sharedConsumer, id string) error {
	_, err := c.Process(ctx, &broker.Message{ID: id})
	return err
}

func until(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Every handler also reads through the pool.
func TestAllPartsOnOnePool(t *testing.T) {
	t.Parallel()
	onEachPool(t, func(t *testing.T, p sharedPool) {
		const n = 12
		var runs atomic.Int64
		handler := func(ctx context.Context) error {
			runs.Add(1)
			return errors.Join(p.exec(ctx, "select pg_sleep(0.01)"), p.exec(ctx, "select 1"))
		}
		hooks, api := p.consumer("hooks", handler, inbox.Config{}), p.api(handler)
		queues := []*memory.Queue{runBacklog(t, p.consumer("orders", handler, inbox.Config{}), n), runBacklog(t, p.steps("steps", handler), n)}
		var clients sync.WaitGroup
		for i := range 2 * n {
			clients.Go(func() {
				send := func() error { return processID(t.Context(), hooks, fmt.Sprint(i)) }
				if i >= n {
					send = func() error { return sendRequest(t.Context(), api, fmt.Sprint(i)) }
				}
				if err := send(); err != nil {
					t.Error(err)
				}
			})
		}
		clients.Wait()
		kit.Eventually(t, time.Minute, "all is acked", func() bool { return queues[0].Stats().Acked+queues[1].Stats().Acked == 2*n })
		if got := runs.Load(); got != 4*n {
			t.Errorf("%d runs of the handler, want %d", got, 4*n)
		}
	})
}

// The consumers' handlers do not return before the request has.
func TestSlowConsumersLeaveAConnectionForRequests(t *testing.T) {
	t.Parallel()
	onEachPool(t, func(t *testing.T, p sharedPool) {
		answered := make(chan struct{})
		defer close(answered)
		var running atomic.Int64
		slow := func(ctx context.Context) error { running.Add(1); return until(ctx, answered) }
		api := p.api(func(ctx context.Context) error { return p.exec(ctx, "select 1") })
		runBacklog(t, p.consumer("a", slow, inbox.Config{}), 5)
		runBacklog(t, p.consumer("b", slow, inbox.Config{}), 5)
		kit.Eventually(t, time.Minute, "two handlers run", func() bool { return running.Load() >= 2 })
		if err := sendRequest(t.Context(), api, "k"); err != nil || running.Load() != 2 {
			t.Errorf("%v, beside %d runs of the consumers' handlers", err, running.Load())
		}
	})
}

// The first consumer's handlers hang before the second has started, and do not return before the test ends.
func TestHangingConsumerLeavesAConnectionToTheOthers(t *testing.T) {
	t.Parallel()
	onEachPool(t, func(t *testing.T, p sharedPool) {
		done := make(chan struct{})
		defer close(done)
		var running atomic.Int64
		api := p.api(context.Context.Err)
		runBacklog(t, p.consumer("hanging", func(ctx context.Context) error { running.Add(1); return until(ctx, done) }, inbox.Config{}), 5)
		kit.Eventually(t, time.Minute, "two handlers run", func() bool { return running.Load() >= 2 })
		orders := runBacklog(t, p.consumer("orders", context.Context.Err, inbox.Config{}), 5)
		kit.Eventually(t, time.Minute, "the other consumer has handled its backlog", func() bool { return orders.Stats().Acked == 5 })
		if err := sendRequest(t.Context(), api, "k"); err != nil || running.Load() != 2 {
			t.Errorf("%v, beside %d runs of the hanging handler", err, running.Load())
		}
	})
}

// The webhook's handlers do not return before the other parts have done their work.
func TestSlowWebhookLeavesAConnectionToTheOthers(t *testing.T) {
	t.Parallel()
	onEachPool(t, func(t *testing.T, p sharedPool) {
		var senders sync.WaitGroup
		defer senders.Wait()
		done := make(chan struct{})
		defer close(done)
		var running atomic.Int64
		hooks := p.consumer("hooks", func(ctx context.Context) error { running.Add(1); return until(ctx, done) }, inbox.Config{})
		api := p.api(context.Context.Err)
		for i := range 20 {
			senders.Go(func() { _ = processID(t.Context(), hooks, fmt.Sprint(i)) })
		}
		kit.Eventually(t, time.Minute, "two handlers run", func() bool { return running.Load() >= 2 })
		orders := runBacklog(t, p.consumer("orders", context.Context.Err, inbox.Config{}), 5)
		kit.Eventually(t, time.Minute, "the consumer has handled its backlog", func() bool { return orders.Stats().Acked == 5 })
		if err := sendRequest(t.Context(), api, "k"); err != nil || running.Load() != 2 {
			t.Errorf("%v, beside %d runs of the webhook's handler", err, running.Load())
		}
	})
}

// Both worked before pools had a budget.
func TestBudgetAllowsWhatIsAskedFor(t *testing.T) {
	t.Parallel()
	// together returns a handler that waits until n have started.
	together := func(n int64, then func(context.Context) error) func(context.Context) error {
		var started atomic.Int64
		all := make(chan struct{})
		return func(ctx context.Context) error {
			if started.Add(1) == n {
				close(all)
			}
			return errors.Join(until(ctx, all), then(ctx))
		}
	}
	run := func(t *testing.T, c sharedConsumer, n int) {
		queue := runBacklog(t, c, n)
		kit.Eventually(t, time.Minute, "all is acked", func() bool { return queue.Stats().Acked == n })
		if h := c.Health(); !h.LastError.IsZero() {
			t.Errorf("a message has failed: %s", h.LastErrorKind)
		}
	}
	t.Run("as many workers as connections", func(t *testing.T) {
		t.Parallel()
		onEachPool(t, func(t *testing.T, p sharedPool) {
			run(t, p.consumer("all", together(4, context.Context.Err), inbox.Config{Workers: 4}), 4)
		})
	})
	t.Run("handlers call Process", func(t *testing.T) {
		t.Parallel()
		onEachPool(t, func(t *testing.T, p sharedPool) {
			inner := p.consumer("inner", context.Context.Err, inbox.Config{})
			run(t, p.consumer("outer", together(3, func(ctx context.Context) error { return processID(ctx, inner, "k") }), inbox.Config{}), 3)
		})
	})
}

func TestFullPoolIsNamed(t *testing.T) {
	t.Parallel()
	onEachPool(t, func(t *testing.T, p sharedPool) {
		c := p.consumer("hooks", context.Context.Err, inbox.Config{})
		if err := processID(t.Context(), c, "first"); err != nil {
			t.Fatal(err)
		}
		busy, stop := context.WithCancel(t.Context())
		var application sync.WaitGroup
		for range 4 {
			application.Go(func() { _ = p.exec(busy, "select pg_sleep(60)") })
		}
		n := 0
		kit.Eventually(t, time.Minute, "Process reports the full pool", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			n++
			return errors.Is(processID(ctx, c, fmt.Sprint(n)), inbox.ErrPoolFull)
		})
		if warnings := c.Health().Warnings(); !slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, "pool is full") }) {
			t.Errorf("warnings: %q", warnings)
		}
		stop()
		application.Wait()
		if err := processID(t.Context(), c, "last"); err != nil || len(c.Health().Warnings()) > 0 {
			t.Errorf("afterwards: %v, warnings %q", err, c.Health().Warnings())
		}
	})
}

// The attempts to connect hang, and take all places in the pool.
func TestSilentServerIsNoFullPool(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"pgx", "sql"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			config := kit.OrFatal(pgxpool.ParseConfig(pgtest.URL(t, pgtest.Postgres)))(t)
			proxy := cutproxy.New(t, net.JoinHostPort(config.ConnConfig.Host, fmt.Sprint(config.ConnConfig.Port)))
			proxy.BlackHole(true)
			config.ConnConfig.DialFunc, config.ConnConfig.ConnectTimeout = proxy.Dial, 300*time.Millisecond
			p := sharedPools[name](t, config)
			c := p.consumer("hooks", context.Context.Err, inbox.Config{})
			if err := processID(t.Context(), c, "k"); err == nil || errors.Is(err, inbox.ErrPoolFull) {
				t.Fatalf("the first message: %v", err)
			}
			var application sync.WaitGroup
			defer application.Wait()
			for range 8 {
				application.Go(func() { _ = p.exec(t.Context(), "select 1") })
			}
			namesSetting := false
			for range 5 {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				err := processID(ctx, c, "k")
				if err == nil || errors.Is(err, inbox.ErrPoolFull) {
					t.Errorf("beside the application's attempts: %v", err)
				}
				namesSetting = namesSetting || strings.Contains(fmt.Sprint(err), "connect_timeout")
				cancel()
			}
			if name == "sql" && !namesSetting {
				t.Error("no error names connect_timeout")
			}
		})
	}
}

// The pool fills with connections to a standby, which stays up when the name moves to the primary.
func TestSwitchover(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	primary := servers.OwnPostgres(t)
	kit.OpenPool(t, primary.Address)
	standby := servers.OwnStandby(t, primary)
	for name, open := range sharedPools {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var server atomic.Pointer[servers.Own]
			server.Store(standby)
			config := kit.OrFatal(pgxpool.ParseConfig(primary.Address))(t)
			config.ConnConfig.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, kit.OrFatal(url.Parse(server.Load().Address))(t).Host)
			}
			p := open(t, config)
			c, hooks, api := p.consumer(name, context.Context.Err, inbox.Config{}), p.steps(name+" steps", context.Context.Err), p.api(context.Context.Err)
			queue := runBacklog(t, c, 10)
			kit.Eventually(t, time.Minute, "Health names the read-only server", func() bool {
				return strings.Contains(fmt.Sprint(c.Health().PauseErr), "25006")
			})
			var application sync.WaitGroup
			for range 4 {
				application.Go(func() { _ = p.exec(t.Context(), "select pg_sleep(0.1)") })
			}
			application.Wait()

			server.Store(primary)
			kit.Eventually(t, time.Minute, "all parts work again", func() bool {
				return queue.Stats().Acked == 10 && c.Health().Ready() && processID(t.Context(), hooks, "k") == nil && sendRequest(t.Context(), api, name) == nil
			})
		})
	}
}

// A service that only adds to the outbox, in its own transactions, sends no other write through the store.
func TestIdleRelayFollowsASwitchover(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	primary := servers.OwnPostgres(t)
	kit.OpenPool(t, primary.Address)
	var server atomic.Pointer[servers.Own]
	server.Store(servers.OwnStandby(t, primary))
	config := kit.OrFatal(pgxpool.ParseConfig(primary.Address))(t)
	config.ConnConfig.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, kit.OrFatal(url.Parse(server.Load().Address))(t).Host)
	}
	pool := poolOfFour(t, config)
	box := kit.OrFatal(outbox.New(kit.OrFatal(inboxpgx.New(pool))(t), &outbox.Config{Logger: kit.Discard}))(t)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := box.Run(t.Context(), map[string]broker.Publisher{"events": acceptAll{}}); err != nil {
			t.Error(err)
		}
	})
	kit.Eventually(t, time.Minute, "Health names the read-only server", func() bool {
		return strings.Contains(fmt.Sprint(box.Health().PauseErr), "25006")
	})

	server.Store(primary)
	kit.Eventually(t, time.Minute, "the application can write again", func() bool {
		return box.Health().Ready() && pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			return box.Add(t.Context(), tx, outbox.Message{Destination: "events"})
		}) == nil
	})
}

type acceptAll struct{}

func (acceptAll) Publish(context.Context, ...*broker.Message) error { return nil }
