package database_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// takes returns a handler that stands for work of some length.
func takes(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		retry.Sleep(ctx, d)
		return nil
	}
}

func newSQLite(t *testing.T) (*sql.DB, sharedPool) {
	t.Helper()
	db := kit.OrFatal(sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(t.TempDir(), "shop.db"))))(t)
	p := onSQL(t, db)
	if err := kit.OrFatal(inboxsql.New(db))(t).Migrate(t.Context()); err != nil {
		t.Fatal(err)
	}
	return db, p
}

// runOnPostgres runs a consumer on queue until the test ends.
func runOnPostgres(t *testing.T, queue *memory.Queue, cfg inbox.Config, handler func(context.Context, *inbox.Message) error) inbox.HealthReporter {
	t.Helper()
	cfg.Logger = kit.Discard
	store := kit.OrFatal(inboxpgx.New(pgtest.Schema(t, pgtest.Server(t)).Pool(t, nil)))(t)
	c := kit.OrFatal(inbox.New(store, "orders", keyfunc.MessageID(), func(ctx context.Context, _ pgx.Tx, m *inbox.Message) error { return handler(ctx, m) }, &cfg))(t)
	runOn(t, queue, c)
	return c
}

// The backlog takes more than two minutes.
func TestRetryPassesTheBacklog(t *testing.T) {
	t.Parallel()
	for name, delay := range map[string]time.Duration{"in memory": 300 * time.Millisecond, "parked": 1100 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			queue := memory.New("orders", nil)
			for i := range 3000 {
				queue.Publish(&broker.Message{ID: fmt.Sprint(i)})
			}
			var retried atomic.Bool
			runOnPostgres(t, queue, inbox.Config{}, func(ctx context.Context, m *inbox.Message) error {
				if m.ID == "3" && m.Attempt == 1 {
					return inbox.RetryAfter(errors.New("later"), delay)
				}
				if m.ID == "3" {
					retried.Store(true)
				}
				return takes(500 * time.Millisecond)(ctx)
			})
			kit.Eventually(t, time.Minute, "the retry runs", retried.Load)
		})
	}
}

func TestOneFailingKey(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T, behind int, cfg inbox.Config) (*memory.Queue, inbox.HealthReporter, *atomic.Int64) {
		queue := memory.New("orders", nil)
		for i := range 1 + behind + 20 {
			key := "hot"
			if i > behind {
				key = fmt.Sprint(i)
			}
			queue.Publish(&broker.Message{ID: fmt.Sprint(i), Key: []byte(key), Body: []byte("0123456789")})
		}
		others := new(atomic.Int64)
		return queue, runOnPostgres(t, queue, cfg, func(_ context.Context, m *inbox.Message) error {
			if string(m.Key) == "hot" {
				return inbox.RetryAfter(errors.New("the account is locked"), time.Hour)
			}
			others.Add(1)
			return nil
		}), others
	}
	t.Run("holds only itself", func(t *testing.T) {
		t.Parallel()
		testenv.FullOnly(t)
		const behind = 2500
		queue, _, others := start(t, behind, inbox.Config{})
		kit.CountsUpTo(t, 2*time.Minute, behind, "acks", func() int { return queue.Stats().Acked })
		kit.Eventually(t, 2*time.Minute, "all is acked", func() bool { return queue.Stats().Acked == 1+behind+20 })
		if others.Load() != 20 {
			t.Errorf("%d other messages ran, want 20", others.Load())
		}
	})
	for name, row := range map[string]struct {
		parking      inbox.Parking
		limit        string
		least, extra int
	}{
		"a low limit":  {inbox.Parking{MaxWaiting: 10}, "Parking.MaxWaiting", 1 + 10, 0},
		"a high limit": {inbox.Parking{MaxWaiting: 1200}, "Parking.MaxWaiting", 1 + 1200, 1200/16 + 1},
		"no parking":   {inbox.Parking{Hold: -1}, "Config.MaxInFlight", 0, 0},
	} {
		t.Run("is named at "+name, func(t *testing.T) {
			t.Parallel()
			if row.least > 100 {
				testenv.FullOnly(t)
			}
			queue, c, _ := start(t, 2500, inbox.Config{Parking: row.parking})
			var h inbox.Health
			kit.Eventually(t, 2*time.Minute, "Health names the lane", func() bool { h = c.Health(); return len(h.BlockedLanes) > 0 })
			if l := h.BlockedLanes[0]; !strings.Contains(l.Lane, "hot") || !strings.Contains(l.Limit, row.limit) {
				t.Errorf("blocked: %+v", l)
			}
			if w := strings.Join(h.Warnings(), ";"); !strings.Contains(w, row.limit) || strings.Contains(w, "hot") {
				t.Errorf("warnings: %s", w)
			}
			if n := queue.Stats().Acked; n < row.least || n > row.least+row.extra {
				t.Errorf("%d messages are parked, want %d and at most %d more", n, row.least, row.extra)
			}
		})
	}
}

func TestSQLiteWriterGoesRound(t *testing.T) {
	t.Parallel()
	_, p := newSQLite(t)
	a := runBacklog(t, p.consumer("a", takes(250*time.Millisecond), inbox.Config{}), 1000)
	b := runBacklog(t, p.consumer("b", takes(250*time.Millisecond), inbox.Config{}), 1000)
	kit.Eventually(t, time.Minute, "both work", func() bool { return a.Stats().Acked > 0 && b.Stats().Acked > 0 })
	third := runBacklog(t, p.consumer("c", context.Context.Err, inbox.Config{}), 5)
	kit.Eventually(t, time.Minute, "the third gets its turn", func() bool { return third.Stats().Acked == 5 })
	if err := sendRequest(t.Context(), p.api(context.Context.Err), "k"); err != nil {
		t.Error(err)
	}
}

func TestSQLiteApplicationWritesBesideABacklog(t *testing.T) {
	t.Parallel()
	db, p := newSQLite(t)
	kit.OrFatal(db.ExecContext(t.Context(), "create table notes (n integer)"))(t)
	queue := runBacklog(t, p.consumer("orders", takes(3*time.Millisecond), inbox.Config{}), 20_000)
	for i := range testenv.Size(3, 10) {
		before := queue.Stats().Acked
		kit.Eventually(t, time.Minute, "the consumer has the lock again", func() bool { return queue.Stats().Acked > before })
		if _, err := db.ExecContext(t.Context(), "insert into notes values (?)", i); err != nil {
			t.Errorf("write %d: %v", i, err)
		}
	}
}
