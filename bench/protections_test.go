package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/keyfunc"
)

var errAPI = errors.New("the API has failed")

// BenchmarkProtections runs each protection of a consumer on and off, in its trouble and in a false alarm. It
// reports the time until every good message is handled or dead. The pool has four connections.
func BenchmarkProtections(b *testing.B) {
	outage := inbox.Config{Retry: inbox.Retry{Classify: inbox.Outage}}
	breaker := inbox.Config{CircuitBreaker: true}
	noBudget := inbox.Config{Workers: 4} // The budget grows to what Workers asks for.
	for _, c := range []struct {
		name    string
		on, off inbox.Config
		run     func(*protectionRun, inbox.Config)
	}{
		{"outage/API down", outage, inbox.Config{}, (*protectionRun).apiDown},
		{"outage/resets", outage, inbox.Config{}, (*protectionRun).resets},
		{"breaker/API down", breaker, inbox.Config{}, (*protectionRun).apiDown},
		{"breaker/poison", breaker, inbox.Config{}, (*protectionRun).poison},
		{"budget/second connection", inbox.Config{}, noBudget, (*protectionRun).secondConnection},
		{"budget/slow neighbour", inbox.Config{}, noBudget, (*protectionRun).slowNeighbour},
		{"key wait/slow claims", inbox.Config{}, inbox.Config{LockTimeout: 25 * time.Millisecond}, (*protectionRun).slowClaims},
		{"key wait/held keys", inbox.Config{}, inbox.Config{LockTimeout: 25 * time.Millisecond}, (*protectionRun).heldKeys},
	} {
		b.Run(c.name+"/on", func(b *testing.B) { runProtection(b, c.on, c.run) })
		b.Run(c.name+"/off", func(b *testing.B) { runProtection(b, c.off, c.run) })
	}
}

// protectionRun is one cell of the table. The ids of good messages begin with "good".
type protectionRun struct {
	b       *testing.B
	db      pgtest.DB
	pool    *pgxpool.Pool
	ctx     context.Context
	running sync.WaitGroup

	calls, handled, dead atomic.Int64
}

func runProtection(b *testing.B, cfg inbox.Config, run func(*protectionRun, inbox.Config)) {
	b.Helper()
	for b.Loop() {
		ctx, stop := context.WithCancel(b.Context())
		r := &protectionRun{b: b, ctx: ctx, db: pgtest.Schema(b, pgtest.URL(b, "ACKAFTER_TEST_POSTGRES_DURABLE"))}
		r.pool = r.db.Pool(b, func(c *pgxpool.Config) { c.MaxConns = 4 })
		run(r, cfg)
		stop()
		r.running.Wait()
	}
}

func (r *protectionRun) must(err error) {
	if err != nil {
		r.b.Fatal(err)
	}
}

func (r *protectionRun) OnOutcome(_ context.Context, e inbox.OutcomeEvent) {
	switch {
	case !strings.HasPrefix(e.MessageKey, "good"):
	case e.Outcome == inbox.FirstAttempt:
		r.handled.Add(1)
	case e.Outcome == inbox.Dead:
		r.dead.Add(1)
	}
}

// consume starts a consumer on so many other messages, followed by good ones.
func (r *protectionRun) consume(name string, cfg inbox.Config, others, good int, handle func(ctx context.Context, id string) error) {
	queue := memory.New(name, nil)
	for i := range others {
		queue.Publish(&broker.Message{ID: fmt.Sprint("other", i)})
	}
	for i := range good {
		queue.Publish(&broker.Message{ID: fmt.Sprint("good", i)})
	}
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Hooks = []inbox.Hook{r}
	cfg.ShutdownTimeout = time.Millisecond
	store, err := inboxpgx.New(r.pool)
	r.must(err)
	c, err := inbox.New(store, name, keyfunc.MessageID(), func(ctx context.Context, _ pgx.Tx, m *inbox.Message) error {
		r.calls.Add(1)
		return handle(ctx, m.ID)
	}, &cfg)
	r.must(err)
	r.running.Go(func() {
		if err := c.Run(r.ctx, queue.Source()); err != nil {
			r.b.Error(err)
		}
	})
}

func (r *protectionRun) await(good int64, limit time.Duration) {
	start := time.Now()
	for r.handled.Load()+r.dead.Load() < good && time.Since(start) < limit {
		<-time.After(10 * time.Millisecond)
	}
	r.b.ReportMetric(time.Since(start).Seconds(), "s")
	r.b.ReportMetric(float64(r.handled.Load()), "handled")
	r.b.ReportMetric(float64(r.dead.Load()), "dead")
	r.b.ReportMetric(float64(r.calls.Load()), "calls")
}

// callAPI takes 5 ms.
func callAPI(fails bool) error {
	<-time.After(5 * time.Millisecond)
	if fails {
		return errAPI
	}
	return nil
}

func succeed(context.Context, string) error { return nil }

func (r *protectionRun) apiDown(cfg inbox.Config) {
	cfg.Retry.MaxAttempts = 3 // So that a short outage outlasts the attempts.
	end := time.Now().Add(3 * time.Second)
	r.consume("billing", cfg, 0, 200, func(context.Context, string) error { return callAPI(time.Now().Before(end)) })
	r.await(200, time.Minute)
}

func (r *protectionRun) resets(cfg inbox.Config) {
	var calls atomic.Int64
	r.consume("billing", cfg, 0, 1500, func(context.Context, string) error { return callAPI(calls.Add(1)%50 == 0) })
	r.await(1500, time.Minute)
}

func (r *protectionRun) poison(cfg inbox.Config) {
	r.consume("billing", cfg, 1200, 100, func(_ context.Context, id string) error { return callAPI(strings.HasPrefix(id, "other")) })
	r.await(100, 3*time.Minute)
}

func (r *protectionRun) secondConnection(cfg inbox.Config) {
	for _, name := range []string{"billing", "shipping"} {
		r.consume(name, cfg, 0, 100, func(ctx context.Context, _ string) error { return errors.Join(callAPI(false), r.pool.Ping(ctx)) })
	}
	r.await(200, 5*time.Second)
}

func (r *protectionRun) slowNeighbour(cfg inbox.Config) {
	r.consume("reports", inbox.Config{}, 100, 0, func(ctx context.Context, _ string) error {
		select {
		case <-time.After(3 * time.Second):
		case <-ctx.Done():
		}
		return ctx.Err()
	})
	for r.calls.Load() < 3 {
		<-time.After(time.Millisecond)
	}
	r.consume("billing", cfg, 0, 500, succeed)
	r.await(500, time.Minute)
}

func (r *protectionRun) slowClaims(cfg inbox.Config) {
	_, err := r.pool.Exec(r.ctx, `create function slow() returns trigger language plpgsql as 'begin perform pg_sleep(0.1); return new; end';
create trigger slow before insert on inbox for each row execute function slow()`)
	r.must(err)
	r.consume("billing", cfg, 0, 50, succeed)
	r.await(50, 5*time.Second)
}

func (r *protectionRun) heldKeys(cfg inbox.Config) {
	claims := make([]driver.Claim, 50)
	for i := range claims {
		claims[i].Key = inbox.Key{Consumer: "billing", MessageKey: fmt.Sprint("other", i)}
	}
	store, err := inboxpgx.New(r.db.Pool(r.b, nil))
	r.must(err)
	holder, err := store.Begin(r.ctx, claims, driver.BeginOptions{LockTimeout: time.Minute})
	r.must(err)
	defer holder.Abort()
	r.consume("billing", cfg, len(claims), 500, succeed)
	r.await(500, 2*time.Minute)
}
