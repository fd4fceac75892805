package recipes_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/uptrace/bun/driver/pgdriver"
	"golang.org/x/sync/errgroup"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// The names under which the drivers register with database/sql.
const (
	bunDriver = "pg"
	pqDriver  = "postgres"
)

// forEachDriver runs a test on the PostgreSQL drivers that the published module does not import.
func forEachDriver(t *testing.T, test func(t *testing.T, driverName string)) {
	for name, driverName := range map[string]string{"pgdriver": bunDriver, "pq": pqDriver} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, driverName)
		})
	}
}

func execInTx(ctx context.Context, tx *sql.Tx, query string) error {
	_, err := tx.ExecContext(ctx, query)
	return err
}

// executing returns a handler that executes one statement.
func executing(query string) orderHandler[*sql.Tx] {
	return func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ Order) error {
		return execInTx(ctx, tx, query)
	}
}

func TestDriverSchemaChecks(t *testing.T) {
	t.Parallel()
	forEachDriver(t, func(t *testing.T, driverName string) {
		db := openDB(t, driverName, pgtest.Empty(t, pgtest.URL(t, pgtest.Postgres)).Address(t))
		store := newSQLStore(t, db)
		if err := store.Check(t.Context()); !errors.Is(err, inbox.ErrNoSchema) {
			t.Errorf("Check without tables: %v", err)
		}
		var instances errgroup.Group
		for range 2 {
			instances.Go(func() error { return store.Migrate(t.Context()) })
		}
		if err := instances.Wait(); err != nil {
			t.Fatal(err)
		}
		if err := store.Check(t.Context()); err != nil {
			t.Errorf("Check after the migrations: %v", err)
		}
		if _, err := store.Advise(t.Context(), driver.AdviceRequest{Consumer: "billing"}); err != nil {
			t.Errorf("Advise: %v", err)
		}
	})
}

func TestDriverErrorCodes(t *testing.T) {
	t.Parallel()
	forEachDriver(t, func(t *testing.T, driverName string) {
		db := openDB(t, driverName, newBillingDB(t).url)
		store := newSQLStore(t, db)
		raise := func(state string) string { return "do $$ begin raise sqlstate '" + state + "'; end $$" }
		for state, want := range map[string]driver.Class{
			"40001": driver.ClassContention, "40P01": driver.ClassContention, "55P03": driver.ClassContention,
			"57P03": driver.ClassUnavailable, "53100": driver.ClassUnavailable, "23505": driver.ClassMessage,
		} {
			err := processOrder(t, store, state, executing(raise(state)))
			if got := store.Classify(err); err == nil || got != want {
				t.Errorf("%s: class %v, want %v: %v", state, got, want, err)
			}
			response := httptest.NewRecorder()
			idempotency.NaturalKey(response, err, "")
			if (response.Code == http.StatusConflict) != (state == "23505") {
				t.Errorf("%s: NaturalKey left status %d", state, response.Code)
			}
		}

		holder, err := db.BeginTx(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer holder.Rollback() //nolint:errcheck // It only releases the key.
		if _, err := store.Claim(t.Context(), holder, "billing", "held"); err != nil {
			t.Fatal(err)
		}
		consumer := newOrderConsumer(t, store, inbox.Config{LockTimeout: 50 * time.Millisecond}, executing("select 1"))
		if _, err := consumer.Process(t.Context(), orderMessage("held")); !errors.Is(err, inbox.ErrInFlight) {
			t.Errorf("a key that another transaction holds: %v", err)
		}

		// An outage uses no attempt.
		var runs atomic.Int32
		drain(t, newOrderConsumer(t, store, inbox.Config{Retry: inbox.Retry{MaxAttempts: 1}}, func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ Order) error {
			if runs.Add(1) == 1 {
				return execInTx(ctx, tx, raise("57P03"))
			}
			return nil
		}), orderMessage("outage"))
		if runs.Load() != 2 {
			t.Errorf("%d runs after an outage, want 2", runs.Load())
		}
	})
}

// The second Process call can claim the key only after the server has aborted the first.
func TestDriverHandlerTimeoutReleasesLocks(t *testing.T) {
	t.Parallel()
	forEachDriver(t, func(t *testing.T, driverName string) {
		store := newSQLStore(t, openDB(t, driverName, newBillingDB(t).url))
		for name, stuck := range map[string]orderHandler[*sql.Tx]{
			"exec": executing("select pg_sleep(120)"),
			"exec without a context": func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ Order) error {
				return execInTx(context.WithoutCancel(ctx), tx, "select pg_sleep(120)")
			},
			"prepared query": func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ Order) error {
				// The first row fills the server's send buffer, so the client blocks while reading rows.
				stmt, err := tx.PrepareContext(ctx, "select repeat('x', 20000), pg_sleep(n) from unnest('{0,120}'::int[]) as n")
				if err != nil {
					return err
				}
				defer stmt.Close()
				return stmt.QueryRowContext(ctx).Scan(new(string), new(string))
			},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				consumer := newOrderConsumer(t, store, inbox.Config{HandlerTimeout: 200 * time.Millisecond}, stuck)
				if _, err := consumer.Process(t.Context(), orderMessage(name)); !errors.Is(err, inbox.ErrHandlerTimeout) {
					t.Errorf("stuck handler: %v", err)
				}
				consumer = newOrderConsumer(t, store, inbox.Config{LockTimeout: time.Minute}, executing("select 1"))
				if result, err := consumer.Process(t.Context(), orderMessage(name)); err != nil || result.Outcome != inbox.FirstAttempt {
					t.Errorf("second attempt: %q, %v", result.Outcome, err)
				}
			})
		}
	})
}

// Each of these faults is the handler's: it must use an attempt and commit nothing.
func TestDriverHandlerFaultsAreNotOutages(t *testing.T) {
	t.Parallel()
	forEachDriver(t, func(t *testing.T, driverName string) {
		b := newBillingDB(t)
		store := newSQLStore(t, openDB(t, driverName, b.url))
		const insert = "insert into charges (order_id, amount) values ('order', 1)"
		for name, fault := range map[string]func(ctx context.Context, tx *sql.Tx) error{
			"statement after an ignored error": func(ctx context.Context, tx *sql.Tx) error {
				_ = execInTx(ctx, tx, "select 1/0")
				return execInTx(ctx, tx, insert)
			},
			"statement while rows are open": func(ctx context.Context, tx *sql.Tx) error {
				rows, err := tx.QueryContext(ctx, "select generate_series(1, 3)")
				if err != nil {
					return err
				}
				defer rows.Close()
				return errors.Join(execInTx(ctx, tx, insert), rows.Err())
			},
			"statement_timeout": func(ctx context.Context, tx *sql.Tx) error {
				return errors.Join(execInTx(ctx, tx, "set local statement_timeout = 50"), execInTx(ctx, tx, "select pg_sleep(120)"))
			},
			"missing argument": func(ctx context.Context, tx *sql.Tx) error {
				_, err := tx.ExecContext(ctx, "select $1::int, $2::int", 1)
				return err
			},
			"own deadline": func(ctx context.Context, tx *sql.Tx) error {
				ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				return execInTx(ctx, tx, "select pg_sleep(120)")
			},
		} {
			t.Run(name, func(t *testing.T) {
				var runs atomic.Int32
				drain(t, newOrderConsumer(t, store, inbox.Config{Retry: inbox.Retry{MaxAttempts: 1}}, func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ Order) error {
					runs.Add(1)
					return errors.Join(execInTx(ctx, tx, insert), fault(ctx, tx))
				}), orderMessage(name))
				if dead := b.count(t, "select count(*) from inbox_parked where state = 'dead' and message_key = '"+name+"'"); dead != 1 || runs.Load() != 1 {
					t.Errorf("%d dead letters after %d runs, want 1 after 1", dead, runs.Load())
				}
				b.requireCharges(t, nil)
			})
		}
	})
}

// pgdriver interpolates arguments into the SQL text, and lib/pq sends them as text.
func TestDriverKeepsValuesUnchanged(t *testing.T) {
	t.Parallel()
	forEachDriver(t, func(t *testing.T, driverName string) {
		const text = `'' ' \ \' " $1 $$ -- ? {a,b} é😀`
		sent := &broker.Message{
			ID: text, Source: text, Position: broker.At(-1), Key: []byte{}, Body: []byte("\x00\xff\\x00" + text),
			Headers: broker.Headers{{Name: "key", Value: []byte(text)}, {Name: text, Value: []byte{0, 0xff}}},
			Time:    time.Date(2031, 2, 3, 4, 5, 6, 999_999_900, time.FixedZone("", -9000)),
		}
		got := make(chan broker.Message, 1)
		consumer, err := inbox.New(newSQLStore(t, openDB(t, driverName, newBillingDB(t).url)), "billing", keyfunc.Header("key"),
			func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
				got <- m.Message
				return m.SetResult("\x00" + text)
			}, &inbox.Config{Logger: testenv.Logger(t)})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := consumer.Park(t.Context(), sent, nil); err != nil {
			t.Fatal(err)
		}
		runInBackground(t, consumer.RunParked)
		select {
		case m := <-got:
			if m.ID != sent.ID || !bytes.Equal(m.Body, sent.Body) || !reflect.DeepEqual(m.Headers, sent.Headers) || m.Key == nil {
				t.Errorf("parked %+v, got back %+v", sent, m)
			}
		case <-time.After(time.Minute):
			t.Fatal("the parked message did not run")
		}
		replay, err := consumer.Process(t.Context(), sent)
		if err != nil || replay.Outcome != inbox.Replay {
			t.Fatalf("duplicate: %q, %v", replay.Outcome, err)
		}
		var result string
		if err := json.Unmarshal(replay.Value, &result); err != nil || result != "\x00"+text {
			t.Errorf("result %q: %v", result, err)
		}

		// A message that is alone in its transaction is claimed by another statement.
		sent.Headers[0].Value = []byte(text + "2")
		for range 2 {
			if replay, err = consumer.Process(t.Context(), sent); err != nil {
				t.Fatal(err)
			}
		}
		if r := replay.First; r == nil || r.MessageID != text || r.Position != sent.Position || !r.EventTime.Equal(sent.Time.Truncate(time.Microsecond)) {
			t.Errorf("stored %+v for %+v", r, sent)
		}
	})
}

// After a read timeout, the late response must not pass for that of a later statement.
func TestPgdriverReadTimeout(t *testing.T) {
	t.Parallel()
	b := newBillingDB(t)
	db := sql.OpenDB(pgdriver.NewConnector(pgdriver.WithDSN(b.url), pgdriver.WithReadTimeout(2*time.Second)))
	defer db.Close()
	store := newSQLStore(t, db)
	err := processOrder(t, store, "slow", func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ Order) error {
		stmt, err := tx.PrepareContext(ctx, "select pg_sleep(120)")
		if err != nil {
			return err
		}
		defer stmt.Close()
		_, err = stmt.ExecContext(ctx)
		return err
	})
	if store.Classify(err) != driver.ClassUnavailable {
		t.Errorf("statement past the read timeout: %v", err)
	}
	store = newSQLStore(t, openDB(t, "pgx", b.url))
	if err := processOrder(t, store, "slow", executing("select 1")); err != nil {
		t.Errorf("second attempt: %v", err)
	}
}

// failingStore fails its check with a fixed error.
type failingStore struct {
	inbox.Store[*sql.Tx]
	err error
}

func (s failingStore) Check(context.Context) error { return s.err }

func TestDriverTLSMismatchEndsRun(t *testing.T) {
	t.Parallel()
	forEachDriver(t, func(t *testing.T, driverName string) {
		store := newSQLStore(t, openDB(t, driverName, "postgres://app@"+listenWithoutTLS(t)+"/shop?sslmode=require"))
		refusal := store.Check(t.Context())
		// Run tolerates the error for 15 s, so it gets the driver's error under a fake clock.
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			consumer := newOrderConsumer[*sql.Tx](t, failingStore{store, refusal}, inbox.Config{}, executing("select 1"))
			if err := consumer.Run(ctx, memory.New("orders", nil).Source()); err == nil || !strings.Contains(err.Error(), "SSL is not enabled") {
				t.Errorf("Run returned %v for %v", err, refusal)
			}
		})
	})
}

// listenWithoutTLS returns the address of a server that declines PostgreSQL's SSLRequest.
func listenWithoutTLS(t *testing.T) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	runInBackground(t, func(ctx context.Context) error {
		context.AfterFunc(ctx, func() { listener.Close() })
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = io.ReadFull(conn, make([]byte, 8)) // The client reports any failure.
			_, _ = conn.Write([]byte{'N'})
			conn.Close()
		}
		return nil
	})
	return listener.Addr().String()
}
