package ackafter_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

var (
	eventID = keyfunc.JSON("eventId")
	stripe  = must(webhook.Stripe("whsec_test"))
)

// rig is a database, and the log of the Apps on it.
type rig struct {
	*testing.T
	db    *sql.DB
	store *inboxsql.Store

	mu  sync.Mutex
	log strings.Builder
}

func newRigWithoutTables(t *testing.T) *rig {
	t.Helper()
	db := must(sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(t.TempDir(), "shop.db"))))
	t.Cleanup(func() { _ = db.Close() })
	return &rig{T: t, db: db, store: must(inboxsql.New(db))}
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := newRigWithoutTables(t)
	must(0, r.store.Migrate(t.Context()))
	must(r.db.ExecContext(t.Context(), `create table bookings (event text)`))
	return r
}

func newServerRig(t *testing.T, db *sql.DB) *rig {
	t.Helper()
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(16)
	db.SetMaxIdleConns(16)
	must(db.ExecContext(t.Context(), `create table bookings (event text)`))
	return &rig{T: t, db: db, store: must(inboxsql.NewWithConfig(db, &inboxsql.Config{Isolation: mysqltest.Isolation(db)}))}
}

func newPostgresRig(t *testing.T) *rig {
	t.Helper()
	return newServerRig(t, must(sql.Open("pgx", pgtest.Schema(t, pgtest.Server(t)).Address(t))))
}

func onEachDatabase(t *testing.T, test func(*rig)) {
	t.Helper()
	if strings.HasPrefix(t.Name(), "TestCitus") {
		t.Run("postgres", func(t *testing.T) { test(newPostgresRig(t)) })
		return
	}
	for name, open := range map[string]func(*testing.T) *rig{"sqlite": newRig, "postgres": newPostgresRig} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(open(t))
		})
	}
	mysqltest.Each(t, func(t *testing.T, server string) {
		testenv.Slow(t)
		test(newServerRig(t, mysqltest.Open(t, mysqltest.Migrated(t, server))))
	})
}

func (r *rig) commit(work func(*sql.Tx) error) {
	r.Helper()
	tx := must(r.db.BeginTx(r.Context(), nil))
	if err := errors.Join(work(tx), tx.Commit()); err != nil {
		r.Error(err)
	}
}

func (r *rig) count(from string) (n int) {
	must(0, r.db.QueryRowContext(r.Context(), `select count(*) from `+from).Scan(&n))
	return n
}

func (r *rig) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(line)
}

func (r *rig) logged() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.String()
}

func (r *rig) logger() *slog.Logger { return slog.New(slog.NewTextHandler(r, nil)) }

func (r *rig) newApp() *ackafter.App[*sql.Tx] {
	return must(ackafter.New(r.store, &ackafter.Config{Logger: r.logger()}))
}

// start runs app until stop is called, which requires that Run returns nil.
func (r *rig) start(app *ackafter.App[*sql.Tx]) (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	ended := make(chan error, 1)
	go func() { ended <- app.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			r.Errorf("Run: %v", err)
		}
	})
	r.Cleanup(stop)
	return stop
}

// fails requires that Run returns by itself, with an error that has all the words.
func (r *rig) fails(app *ackafter.App[*sql.Tx], words ...string) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	r.has(fmt.Sprint(app.Run(ctx)), words...)
}

func (r *rig) has(text string, words ...string) {
	r.Helper()
	for _, word := range words {
		if !strings.Contains(text, word) {
			r.Errorf("%q is missing in: %s", word, text)
		}
	}
}

func (r *rig) eventually(what string, ok func() bool) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	for !ok() {
		if !retry.Sleep(ctx, 5*time.Millisecond) {
			r.Fatalf("never happened: %s\n%s", what, r.logged())
		}
	}
}

func (r *rig) wantBookings(want string) {
	r.Helper()
	rows := must(r.db.QueryContext(r.Context(), `select event from bookings`))
	defer rows.Close()
	var events []string
	for rows.Next() {
		var event string
		must(0, rows.Scan(&event))
		events = append(events, event)
	}
	must(0, rows.Err())
	slices.Sort(events)
	if got := strings.Join(events, " "); got != want {
		r.Errorf("booked %q, want %q", got, want)
	}
}

func book(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	_, err := tx.ExecContext(ctx, `insert into bookings values (?)`, m.MessageKey)
	return err
}

func pay(w http.ResponseWriter, r *http.Request, tx *sql.Tx) {
	must(tx.ExecContext(r.Context(), `insert into bookings values (?)`, r.Header.Get("Customer")+r.URL.Path))
	w.WriteHeader(http.StatusCreated)
}

func customerOf(r *http.Request) (string, error) { return r.Header.Get("Customer"), nil }

func queueOf(name string, ids ...string) (*memory.Queue, ackafter.Opener) {
	queue := memory.New(name, nil)
	for _, id := range ids {
		queue.Publish(&broker.Message{Body: fmt.Appendf(nil, `{"eventId":%q}`, id)})
	}
	return queue, func(context.Context) (broker.Source, error) { return queue.Source(), nil }
}

// brokerIsDown waits as an adapter's Open does.
func brokerIsDown[T any](ctx context.Context) (opened T, err error) { //nolint:unparam // It has the type of an opener.
	<-ctx.Done()
	return opened, ctx.Err()
}

// serve returns the status and the body of a response.
func serve(h http.Handler, request *http.Request) string {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, request)
	return fmt.Sprint(w.Code, " ", w.Body)
}

func (r *rig) get(h http.Handler, path string) string {
	return serve(h, httptest.NewRequestWithContext(r.Context(), http.MethodGet, path, nil))
}

// post sends a request with the Idempotency-Key 1.
func (r *rig) post(h http.Handler, path, customer string) string {
	request := httptest.NewRequestWithContext(r.Context(), http.MethodPost, path, strings.NewReader("{}"))
	request.Header.Set("Idempotency-Key", "1")
	request.Header.Set("Customer", customer)
	return serve(h, request)
}

// deliver sends Stripe's event evt_1.
func (r *rig) deliver(h http.Handler, path string) string {
	request := httptest.NewRequestWithContext(r.Context(), http.MethodPost, path, strings.NewReader(`{"id":"evt_1"}`))
	must(0, webhook.Sign(request, stripe))
	return serve(h, request)
}

func (r *rig) wantStatus(response string, status int) {
	r.Helper()
	if !strings.HasPrefix(response, fmt.Sprint(status, " ")) {
		r.Errorf("got %.300s, want the status %d", response, status)
	}
}
