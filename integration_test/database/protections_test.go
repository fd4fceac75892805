package database_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

func handleBacklog(t *testing.T, c sharedConsumer, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := runBacklog(t, c, n).Drained(ctx); err != nil {
		t.Fatal(err)
	}
}

// awaitState waits for a state that sends no signal.
func awaitState(t *testing.T, what string, reached func() bool) {
	t.Helper()
	deadline := time.After(time.Minute)
	for !reached() {
		select {
		case <-deadline:
			t.Fatalf("timed out waiting until %s", what)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// The slow consumer has all connections first. Its handlers end only when the test lets them.
func TestQuickConsumerGetsItsShare(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	onEachPool(t, func(t *testing.T, p sharedPool) {
		finish := make(chan struct{})
		defer close(finish)
		slow := p.consumer("slow", func(ctx context.Context) error { return until(ctx, finish) }, inbox.Config{HandlerTimeout: time.Hour})
		runBacklog(t, slow, 100)
		awaitState(t, "three handlers run", func() bool { return len(slow.Health().Handlers) == 3 })
		quick := p.consumer("quick", func(context.Context) error { return nil }, inbox.Config{})
		queue := runBacklog(t, quick, 200)
		awaitState(t, "Health warns", func() bool { return strings.Contains(fmt.Sprint(quick.Health().Warnings()), "wait for a connection") })
		finish <- struct{}{}
		awaitState(t, "the quick consumer is done", func() bool { return queue.Stats().Acked == 200 })
	})
}

// lineCounter counts the log lines that contain a text.
type lineCounter struct {
	text  string
	count atomic.Int32
}

func (c *lineCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), c.text) {
		c.count.Add(1)
	}
	return len(line), nil
}

func TestServerAllowsTwoConnections(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	db := pgtest.Schema(t, pgtest.Server(t))
	owner := db.Pool(t, nil)
	role := "limited_" + strings.ToLower(rand.Text())
	kit.OrFatal(owner.Exec(t.Context(), "create role "+role+" login password 'test' connection limit 2 in role pg_read_all_data, pg_write_all_data"))(t)
	t.Cleanup(func() { kit.OrFatal(owner.Exec(context.WithoutCancel(t.Context()), "drop role "+role))(t) })
	pool := db.Pool(t, func(c *pgxpool.Config) {
		c.MaxConns = 10
		c.ConnConfig.User = role
		c.ConnConfig.Password = "test"
	})
	lines := &lineCounter{text: "inbox: the database "}
	var c *inbox.Consumer[pgx.Tx]
	c = kit.OrFatal(inbox.New(kit.OrFatal(inboxpgx.New(pool))(t), "billing", keyfunc.MessageID(), func(ctx context.Context, tx pgx.Tx, _ *inbox.Message) error {
		if h := c.Health(); !h.Ready() {
			t.Error(h.Problems())
		}
		_, err := tx.Exec(ctx, "select pg_sleep(0.03)")
		return err
	}, &inbox.Config{Logger: slog.New(slog.NewTextHandler(lines, nil))}))(t)
	handleBacklog(t, c, 400)
	if n := lines.count.Load(); n != 1 {
		t.Errorf("%d log lines about the database, want one warning", n)
	}
}

func TestResumeOverrulesTheBreaker(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	pool := pgtest.Schema(t, pgtest.Server(t)).Pool(t, nil)
	db := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = db.Close() })
	store := kit.OrFatal(inboxpgx.New(pool))(t)
	admin := kit.OrFatal(operations.New(store, db, nil))(t)
	c := kit.OrFatal(inbox.New(store, "billing", keyfunc.MessageID(), func(context.Context, pgx.Tx, *inbox.Message) error {
		return errors.New("unknown customer")
	}, &inbox.Config{CircuitBreaker: true, Logger: kit.Discard, Retry: inbox.Retry{MaxAttempts: 1}}))(t)
	runBacklog(t, c, 50)
	awaitState(t, "the pause is reported", func() bool { return len(kit.OrFatal(store.Pauses(t.Context(), true))(t)) > 0 })
	if !kit.OrFatal(admin.Resume(t.Context(), "billing"))(t) {
		t.Fatal("Resume found no pause")
	}
	awaitState(t, "the postponed messages are dead", func() bool {
		h := c.Health()
		return len(h.Pauses) == 0 && h.Postponed == 0 && h.InFlight == 0
	})
}

// textSpy collects the statements of a connection that take an entry of pg_stat_statements for each text.
type textSpy struct {
	net.Conn
	seen *sync.Map
}

var countedByText = regexp.MustCompile(`set local statement_timeout = \d+|prepare ackafter_\w+`)

func (s textSpy) Write(p []byte) (int, error) {
	for _, text := range countedByText.FindAll(p, -1) {
		s.seen.Store(string(text), nil)
	}
	return s.Conn.Write(p)
}

// The application's queries make each claim wait for its connection.
func TestFewStatementTextsOnABusyPool(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	for name, cfg := range map[string]*inboxsql.Config{"defaults": nil, "NoChaining": {NoChaining: true}} {
		if texts := countTextsOnABusyPool(t, cfg); texts == 0 || texts > 25 {
			t.Errorf("%s: %d different texts, want a handful", name, texts)
		}
	}
}

func countTextsOnABusyPool(t *testing.T, cfg *inboxsql.Config) (texts int) {
	t.Helper()
	config := kit.OrFatal(pgx.ParseConfig(pgtest.Schema(t, pgtest.Server(t)).Address(t)))(t)
	var seen sync.Map
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return textSpy{conn, &seen}, err
	}
	db := stdlib.OpenDB(*config)
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(4)
	var application sync.WaitGroup
	t.Cleanup(application.Wait)
	for range 8 {
		application.Go(func() {
			for t.Context().Err() == nil {
				_, _ = db.ExecContext(t.Context(), "select pg_sleep(0.03)")
			}
		})
	}
	nothing := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
	handleBacklog(t, kit.OrFatal(inbox.New(kit.OrFatal(inboxsql.NewWithConfig(db, cfg))(t), "billing", keyfunc.MessageID(), nothing, &inbox.Config{Logger: kit.Discard}))(t), 300)
	for range seen.Range {
		texts++
	}
	return texts
}
