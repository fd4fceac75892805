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

	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// This file tests that a handler with queued writes has the results that it would have without them.

// The server looks up a statement's tables when it describes or prepares it.
func TestANewStatementSeesATableThatAQueuedWriteCreates(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	r.sql(`create function create_tenant() returns trigger language plpgsql as $$ begin execute format('create table %I (n int)', new.note); return new; end $$;
create trigger create_tenant before insert on notes for each row when (new.note like 'tenant%') execute function create_tenant()`)
	for table, write := range map[string]func(string, ...any) work{"tenant_exec": executed, "tenant_queue": queued} {
		r.warm(note("warm"))
		if err := r.process(note(table), write("insert into "+table+" values ($1)", 1)); err != nil {
			t.Errorf("%s: %v", table, err)
		}
	}
}

func TestAQueuedWriteIsNotBlamedForALaterStatement(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	err := r.process(note("a"), func(ctx context.Context, tx pgx.Tx) error {
		defer func() { _ = executed("select pg_advisory_unlock_all()")(ctx, tx) }()
		return inbox.Permanent(executed("insert into missing values ($1)", 1)(ctx, tx))
	})
	if !sqlstate.Is(err, "42P01") || !inbox.IsPermanent(err) {
		t.Error(err)
	}
	r.wantNothingCommitted()
}

func TestTheErrorNamesTheRejectedWrite(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	const update = "update notes set note = $1"
	add := r.adder()
	for name, last := range map[string]work{"COMMIT": inTurn(), "a query": readsNote} {
		r.warm(note("a"), queued(update, "a"), add("a"))
		r.must(r.process(note("a"), last))
		err := r.process(note("a"), add("a"), queued(update, "bad"), note("c"), last)
		if !sqlstate.Is(err, "23514") || !strings.Contains(err.Error(), update) {
			t.Errorf("with %s: %v", name, err)
		}
	}
	r.warm(note("a"), add("a"))
	r.sql("alter table inbox_outbox rename to gone")
	if err := r.process(note("a"), add("a")); !errors.Is(err, inbox.ErrNoSchema) || !strings.Contains(err.Error(), "add to the outbox") {
		t.Error(err)
	}
}

// pgx prepares the evicted insert again, which the handler's search_path would not find.
func TestAddSurvivesAnOverflowOfTheStatementCache(t *testing.T) {
	t.Parallel()
	const capacity = 16
	for name, move := range map[string]work{
		"SET":                    executed("set local search_path = pg_temp"),
		"set_config":             executed("select set_config('search_path', $1, true)", "pg_temp"),
		"set_config of any name": executed("select set_config($1, $2, true)", "search_path", "pg_temp"),
	} {
		r := newQueueRig(t, inbox.Config{}, func(c *pgxpool.Config) { c.ConnConfig.StatementCacheCapacity = capacity })
		add := r.adder()
		r.warm(add("a"))
		var overflow []work
		for i := range 2 * capacity {
			overflow = append(overflow, executed(fmt.Sprintf("select $1::int + %d", i), 1))
		}
		// A statement follows, because the first COMMIT after a new setting prepares everything under the session's settings.
		if err := r.process(inTurn(overflow...), move, add("b"), executed("select 1")); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAddIsQueuedAfterAnotherSetting(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	if got := r.turnsOf(executed("select set_config('shop.tenant', $1, true)", "acme"), r.adder()("a")); got != 1 {
		t.Errorf("%d round trips", got)
	}
}

// noteTracer counts the inserts of notes. It does not trace batches.
type noteTracer struct{ atomic.Int64 }

func (n *noteTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if data.SQL == insertNote {
		n.Add(1)
	}
	return ctx
}

func (*noteTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestATracerOfQueriesMissesNoStatement(t *testing.T) {
	t.Parallel()
	tracer := new(noteTracer)
	r := newQueueRig(t, inbox.Config{}, func(c *pgxpool.Config) { c.ConnConfig.Tracer = tracer })
	add := r.adder()
	r.warm(add("a"))
	tracer.Store(0)
	r.must(r.process(add("a"), executed(insertNote, "a"), note("b")))
	if got := tracer.Load(); got != 2 {
		t.Errorf("the tracer has seen %d of 2 statements", got)
	}
}

// Each write stores the limit under which it runs.
func TestTheWritesThatGoWithCommitShareTheTime(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	noteLimit := queued("insert into notes (note) select current_setting('statement_timeout') from pg_sleep($1)", 0.01)
	r.warm(noteLimit)
	r.must(r.process(noteLimit, noteLimit, noteLimit))
	if r.text("select count(distinct note)::text from notes") != "3" {
		t.Errorf("the limits are %s", r.text("select string_agg(note, ' ' order by id) from notes"))
	}
	r.warm(noteLimit)
	r.must(r.process(executed("set local statement_timeout = '20s'"), noteLimit, noteLimit))
	r.wantNotes("20s", "20s")
}

// The handler's call to another service uses all its time, so it keeps a record that the outcome is unknown.
func TestARequestKeepsItsWritesAfterItsDeadline(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	slowNote := queued("insert into notes (note) select $1 from pg_sleep(0.01)", "unknown")
	r.warm(slowNote)
	keys, err := idempotency.New(r.store, "api", &idempotency.Config{SharedKeys: true, HandlerTimeout: time.Second, Logger: slog.New(slog.DiscardHandler)})
	r.must(err)
	request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
	request.Header.Set(idempotency.HeaderKey, "1")
	response := httptest.NewRecorder()
	keys.Handler(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		ctx := request.Context()
		tx, err := keys.Tx(ctx)
		r.must(err)
		r.must(slowNote(ctx, tx))
		<-ctx.Done()
		idempotency.Keep(ctx)
		w.WriteHeader(http.StatusBadGateway)
	})).ServeHTTP(response, request)
	if response.Code != http.StatusBadGateway {
		t.Errorf("status %d", response.Code)
	}
	r.wantNotes("unknown")
}
