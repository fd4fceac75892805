package inboxpgx_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// This file tests queued writes in the outbox, in Run and in the middleware.

func (r *queueRig) adder() func(body string) work {
	box, err := outbox.New(r.store, &outbox.Config{Logger: slog.New(slog.DiscardHandler)})
	r.must(err)
	return func(body string) work {
		return func(ctx context.Context, tx pgx.Tx) error {
			buffer := []byte(body)
			defer clear(buffer)
			return box.Add(ctx, tx, outbox.Message{Destination: "events", Body: buffer})
		}
	}
}

func TestAddQueuesItsInsert(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	add := r.adder()
	if got := r.turnsOf(add("a"), note("a"), add("b"), add("c")); got != 0 {
		t.Errorf("%d round trips", got)
	}
	r.must(second(r.outside.Exec(t.Context(), "delete from inbox_outbox")))
	inNested := func(ctx context.Context, tx pgx.Tx) error {
		return pgx.BeginFunc(ctx, tx, func(nested pgx.Tx) error { return add("3")(ctx, nested) })
	}
	r.must(r.process(add("1"), add("2"), inNested, add("4")))
	if got := r.text("select string_agg(convert_from(body, 'utf8'), '' order by id) from inbox_outbox"); got != "1234" {
		t.Errorf("the outbox has %q", got)
	}
}

// A function changes the role and the search_path, which the store cannot see.
func TestAQueuedAddKeepsTheSessionsRole(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	add := r.adder()
	role, run := newRole(t, r.db)
	run(t.Context(), `grant all on notes, notes_id_seq to {role};
create function become_tenant() returns text language sql as $$ select set_config('role', '{role}', true) || set_config('search_path', 'pg_temp', true) $$`)
	noteIdentity := queued("insert into "+r.db.Schema+".notes (note) values (current_user || $1 || current_setting('search_path'))", "@")
	if got := r.turnsOf(executed("select become_tenant()"), noteIdentity, add("a"), noteIdentity); got != 1 {
		t.Errorf("%d round trips", got)
	}
	r.wantNotes(role+"@pg_temp", role+"@pg_temp")
	if got := r.text("select count(*)::text from inbox_outbox"); got != "4" {
		t.Errorf("%s messages", got)
	}
}

// One lane has a message that is rejected twice, and one that Retry.Classify makes a dead letter. The commits are chained.
func TestRunTreatsARejectedWriteAsTheHandlersError(t *testing.T) {
	t.Parallel()
	r := newRigWithPool(t, func(c *pgxpool.Config) { c.MaxConns = 6 })
	r.sql("create table notes (id serial, note text not null check (note <> 'bad'))")
	var afterCommit, heldBack atomic.Int64
	consumer, err := inbox.New(r.store, "billing", keyfunc.MessageID(), func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		text := new(fmt.Sprint(m.MessageKey, "/", m.Attempt))
		switch {
		case m.MessageKey == "10" && m.Attempt < 3:
			*text = "bad"
		case m.MessageKey == "20":
			text = nil
		}
		err := inboxpgx.Queue(ctx, tx, insertNote, text)
		if err == nil && (text == nil || *text == "bad") {
			heldBack.Add(1)
		}
		if m.MessageKey != "20" && m.MessageKey != "25" { // Work after the commit would end the chain.
			return err
		}
		return errors.Join(err, inbox.AfterCommit(ctx, func(context.Context) error {
			afterCommit.Add(1)
			return nil
		}))
	}, &inbox.Config{Workers: 1, Logger: slog.New(slog.DiscardHandler), Retry: inbox.Retry{Backoff: time.Millisecond, Classify: func(err error) error {
		if sqlstate.Is(err, "23502") {
			return inbox.Permanent(err)
		}
		return err
	}}})
	if err != nil {
		t.Fatal(err)
	}
	queue := memory.New("orders", nil)
	var want []string
	for i := range 30 {
		queue.Publish(&broker.Message{ID: fmt.Sprint(i), Key: []byte("lane")})
		want = append(want, fmt.Sprint(i, "/1"))
	}
	want[10] = "10/3"
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	ended := make(chan error, 1)
	go func() { ended <- consumer.Run(ctx, queue.Source()) }()
	err = queue.Drained(ctx)
	stop()
	if err := errors.Join(err, <-ended); err != nil {
		t.Fatal(err)
	}
	notes := strings.Replace(strings.Join(want, " "), " 20/1", "", 1)
	if r.count("select count(*) from (select string_agg(note, ' ' order by id) as notes from notes) as n where notes = $1", notes) != 1 {
		t.Error("the notes are incomplete or out of order")
	}
	if r.count("select count(*) from inbox_parked where message_key = '20' and reason = 'permanent error' and attempts = 1 and error like '%23502%'") != 1 {
		t.Error("the message is no dead letter")
	}
	if afterCommit.Load() != 1 || heldBack.Load() == 0 {
		t.Errorf("%d calls after a commit, and %d wrong writes were held back", afterCommit.Load(), heldBack.Load())
	}
}

func TestQueuedWritesOfARequest(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	keys, err := idempotency.New(r.store, "api", &idempotency.Config{SharedKeys: true, Logger: slog.New(slog.DiscardHandler)})
	r.must(err)
	post := func(key string, status int, steps ...work) int {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
		request.Header.Set(idempotency.HeaderKey, key)
		response := httptest.NewRecorder()
		keys.Handler(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
			tx, err := keys.Tx(request.Context())
			r.must(err)
			_ = inTurn(steps...)(request.Context(), tx)
			w.WriteHeader(status)
		})).ServeHTTP(response, request)
		return response.Code
	}
	r.proxy.Record()
	got := []int{post("1", 201, note("a")), post("1", 500), post("2", 422, note("never sent")), post("2", 500)}
	got = append(got, post("3", 201, note("bad")), post("3", 201, note("b")))
	got = append(got, post("4", 422, note("bad"), readsNote), post("4", 201, note("c")))
	if want := "[201 201 422 422 500 201 500 201]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
	if strings.Contains(string(r.proxy.Recorded()), "never sent") {
		t.Error("the write of a rejected request was sent")
	}
	r.wantNotes("a", "b", "c")
}

// docs/performance.md quotes this function.
func charge(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	return inboxpgx.Queue(ctx, tx, `insert into charges (order_id) values ($1)`, m.MessageKey)
}

func TestGuideToQueuedWrites(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../../docs/performance.md", "queueparts_test.go")
	r := newQueueRig(t, inbox.Config{})
	r.sql("create table charges (order_id text)")
	turns := r.turnsOf(func(ctx context.Context, tx pgx.Tx) error { return charge(ctx, tx, &inbox.Message{MessageKey: "A1"}) })
	if charges := r.text("select count(*)::text from charges where order_id = 'A1'"); turns != 0 || charges != "4" {
		t.Errorf("%d round trips, and %s charges for 4 messages", turns, charges)
	}
}
