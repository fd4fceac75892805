package inboxsql_test

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/keyfunc"
)

// preparedRig is a pool of one connection behind a proxy. It counts the prepared claims and the failed statements.
type preparedRig struct {
	t        *testing.T
	db       *sql.DB
	proxy    *cutproxy.Proxy
	sent     int
	executed atomic.Int32
	failed   atomic.Int32
	log      bytes.Buffer // of the consumers, which only Process
	consumer *inbox.Consumer[*sql.Tx]
}

func (r *preparedRig) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if strings.Contains(data.SQL, "execute ackafter_") {
		r.executed.Add(1)
	}
	return ctx
}

func (r *preparedRig) TraceQueryEnd(_ context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	if data.Err != nil {
		r.failed.Add(1)
	}
}

func newPreparedRig(t *testing.T) *preparedRig {
	t.Helper()
	cfg, err := pgx.ParseConfig(pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres)).Address(t))
	if err != nil {
		t.Fatal(err)
	}
	r := &preparedRig{t: t, proxy: cutproxy.New(t, fmt.Sprint(cfg.Host, ":", cfg.Port))}
	cfg.DialFunc = r.proxy.Dial
	cfg.Tracer = r
	cfg.DefaultQueryExecMode = pgx.QueryExecModeExec // DEALLOCATE would also drop pgx's own statements.
	r.db = openConfig(t, cfg)
	r.db.SetMaxOpenConns(1)
	return r
}

// process gives three new messages to a new store. Each must succeed in one run of a handler that sends the query.
func (r *preparedRig) process(cfg *inboxsql.Config, query string) {
	r.t.Helper()
	store, err := inboxsql.NewWithConfig(r.db, cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	var runs int
	consumer, err := inbox.New(store, "orders", keyfunc.JSON("id"), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		runs++
		if _, err := tx.ExecContext(ctx, query); err != nil {
			return err
		}
		return m.SetResult("done")
	}, &inbox.Config{Logger: slog.New(slog.NewTextHandler(&r.log, nil))})
	if err != nil {
		r.t.Fatal(err)
	}
	r.consumer = consumer
	for i := range 3 {
		r.sent++
		result, err := consumer.Process(r.t.Context(), &broker.Message{Body: fmt.Appendf(nil, `{"id":"o'%d"}`, r.sent)})
		if err != nil || result.Outcome != inbox.FirstAttempt || runs != i+1 {
			r.t.Fatalf("message %d: %v after %d runs: %v", i+1, result.Outcome, runs, err)
		}
	}
}

func (r *preparedRig) want(executed, failed int32) {
	r.t.Helper()
	if r.executed.Load() != executed || r.failed.Load() != failed {
		r.t.Errorf("%d prepared claims and %d failed statements, want %d and %d", r.executed.Load(), r.failed.Load(), executed, failed)
	}
}

// wantReports checks how often the log has said that the fast path is off, with a value that begins so.
func (r *preparedRig) wantReports(n int, value string) {
	r.t.Helper()
	log := r.log.String()
	if strings.Count(log, "code=fast_path") != n || strings.Count(log, `value="off `+value) != n {
		r.t.Errorf("want %d reports of the fast path as off %s, got:\n%s", n, value, log)
	}
}

func TestPreparedClaimsOfSeveralStores(t *testing.T) {
	t.Parallel()
	r := newPreparedRig(t)
	r.process(nil, "select")
	r.process(nil, "select")
	r.sent = 0 // The same keys are new in other tables.
	other := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	r.process(&inboxsql.Config{Schema: other.Schema}, "select")
	r.want(9, 0)
	r.wantReports(0, "")
}

func TestPreparedClaimsFollowTheSession(t *testing.T) {
	t.Parallel()
	r := newPreparedRig(t)
	r.process(nil, "set role pg_monitor")
	r.sent = 0
	mysqltest.Exec(t, r.db, "set search_path = "+pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres)).Schema)
	r.process(nil, "select")
	r.want(6, 0)
}

func TestNoChainingPreparesNothing(t *testing.T) {
	t.Parallel()
	r := newPreparedRig(t)
	r.process(&inboxsql.Config{NoChaining: true}, "select")
	r.want(0, 0)
	r.wantReports(0, "")
}

func TestPreparedClaimIsDeallocated(t *testing.T) {
	t.Parallel()
	r := newPreparedRig(t)
	mysqltest.Exec(t, r.db, "create function tidy() returns void language plpgsql as 'begin deallocate all; end'")
	r.process(nil, "select tidy()")
	r.want(2, 1)
	r.wantReports(1, "until the process restarts")
	found, err := r.consumer.Check(t.Context())
	if err != nil || !slices.ContainsFunc(found, func(f inbox.Finding) bool { return f.Code == "fast_path" }) {
		t.Errorf("Check does not report the fast path: %v, %v", found, err)
	}
}

func TestPreparedClaimClosesTheConnection(t *testing.T) {
	t.Parallel()
	for verb, executed := range map[string]int32{"prepare": 0, "execute": 1} {
		t.Run(verb, func(t *testing.T) {
			t.Parallel()
			r := newPreparedRig(t)
			r.proxy.CutOnRequest([]byte(verb+" ackafter_"), false)
			r.process(nil, "select")
			r.want(executed, 1)
			r.wantReports(1, "for 10s")
		})
	}
}
