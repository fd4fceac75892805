package shop_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/migrations"
)

// dashboardNames are the names that a service chooses.
type dashboardNames struct{ consumer, tenant, worker, user string }

// dashboardRig is a service with a running consumer and a dashboard. Its handler books each message,
// and then fails if the message has the header "error" and repaired is false.
type dashboardRig struct {
	dashboardNames
	t        *testing.T
	db       *sql.DB
	queue    *memory.Queue
	handler  http.Handler
	actions  kit.LogBuffer // the dashboard's log, as JSON
	repaired atomic.Bool
}

const insertBooked = `insert into booked (message_key) values ($1)`

func postgresDashboard(t *testing.T, names dashboardNames) *dashboardRig {
	t.Helper()
	pool := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres)).Pool(t, nil)
	store, err := inboxpgx.New(pool)
	if err != nil {
		t.Fatal(err)
	}
	r := &dashboardRig{dashboardNames: names, t: t, db: stdlib.OpenDBFromPool(pool)}
	t.Cleanup(func() { _ = r.db.Close() })
	startDashboard(r, store, func(ctx context.Context, tx pgx.Tx, key string) error {
		_, err := tx.Exec(ctx, insertBooked, key)
		return err
	})
	return r
}

func sqliteDashboard(t *testing.T, names dashboardNames) *dashboardRig {
	t.Helper()
	r := &dashboardRig{dashboardNames: names, t: t, db: kit.OpenDatabase(t, "sqlite", inboxsql.SQLiteDSN(filepath.Join(t.TempDir(), "inbox.db")))}
	t.Cleanup(func() { _ = r.db.Close() })
	up, err := migrations.Script(migrations.SQLite())
	if err != nil {
		t.Fatal(err)
	}
	r.exec(up)
	store, err := inboxsql.New(r.db)
	if err != nil {
		t.Fatal(err)
	}
	startDashboard(r, store, func(ctx context.Context, tx *sql.Tx, key string) error {
		_, err := tx.ExecContext(ctx, insertBooked, key)
		return err
	})
	return r
}

func startDashboard[Tx any](r *dashboardRig, store inbox.Store[Tx], book func(ctx context.Context, tx Tx, key string) error) {
	t := r.t
	t.Helper()
	r.exec(`create table booked (message_key text not null)`)
	admin, err := operations.New(store, r.db, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.handler, err = inboxui.New((*inboxadmin.Admin)(admin), &inboxui.Config{
		AllowActions: true, ShowBodies: true, User: func(*http.Request) string { return r.user },
		Timeout: browserPatience, Logger: slog.New(slog.NewJSONHandler(&r.actions, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	consumer, err := inbox.New(store, r.consumer, keyfunc.Header("order", "event"), func(ctx context.Context, tx Tx, m *inbox.Message) error {
		if err := book(ctx, tx, m.MessageKey); err != nil {
			return err
		}
		for _, h := range m.Headers {
			if h.Name == "error" && !r.repaired.Load() {
				return inbox.Permanent(errors.New(string(h.Value)))
			}
		}
		return nil
	}, &inbox.Config{
		Worker: r.worker, Tenant: func(*broker.Message) (string, error) { return r.tenant, nil },
		Parking: inbox.Parking{Poll: 50 * time.Millisecond}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	r.queue = memory.New("orders", nil)
	ended := make(chan error, 1)
	go func() { ended <- consumer.Run(t.Context(), r.queue.Source()) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

// orderEvent returns a message with the key "order|event". headers are more names and values.
func orderEvent(order, event string, headers ...string) *broker.Message {
	m := &broker.Message{Body: []byte(`{}`)}
	for pair := range slices.Chunk(append([]string{"order", order, "event", event}, headers...), 2) {
		m.Headers = append(m.Headers, broker.Header{Name: pair[0], Value: []byte(pair[1])})
	}
	return m
}

// deliver waits until the consumer has handled or parked the messages.
func (r *dashboardRig) deliver(messages ...*broker.Message) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	r.queue.Publish(messages...)
	if err := r.queue.Drained(ctx); err != nil {
		r.t.Fatal(err)
	}
}

func (r *dashboardRig) exec(statement string, args ...any) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	if _, err := r.db.ExecContext(ctx, statement, args...); err != nil {
		r.t.Fatalf("%s: %v", statement, err)
	}
}

// rows counts the rows of a table, which may be followed by a condition.
func (r *dashboardRig) rows(from string) (n int) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	if err := r.db.QueryRowContext(ctx, "select count(*) from "+from).Scan(&n); err != nil {
		r.t.Fatalf("count %s: %v", from, err)
	}
	return n
}

func (r *dashboardRig) wantRows(from string, want int) {
	r.t.Helper()
	if got := r.rows(from); got != want {
		r.t.Errorf("%s: %d rows, want %d", from, got, want)
	}
}

// loggedAction is a line of the dashboard's log.
type loggedAction struct {
	Msg, User, Action string
	Changed           int
}

// wantAction requires that the log has exactly one action, by the rig's user.
func (r *dashboardRig) wantAction(action string, changed int) {
	r.t.Helper()
	var got []loggedAction
	for line := range strings.Lines(r.actions.String()) {
		var a loggedAction
		if err := json.Unmarshal([]byte(line), &a); err != nil {
			r.t.Fatal(err)
		}
		got = append(got, a)
	}
	want := []loggedAction{{"inboxui: action started", r.user, action, 0}, {"inboxui: action finished", r.user, action, changed}}
	if !slices.Equal(got, want) {
		r.t.Errorf("the log has %+v, want %+v", got, want)
	}
}
