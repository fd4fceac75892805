package inboxsql_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/inbox/inboxtest"
	"github.com/ackafter/ackafter/keyfunc"
)

const thisFile = "joinedstray_test.go:"

func TestJoinedHealthCheck(t *testing.T) {
	t.Parallel()
	onEachDialect(t, func(t *testing.T, r *joinRig) {
		outside := t.Context()
		r.wantRows(r.process(func(ctx context.Context, _ *sql.Tx) error {
			return errors.Join(sendAll(outside, r.strict, "select 1", "/* ping */ SELECT current_timestamp;"), insertInto(ctx, r.strict, "a", 1))
		}), "1")
		for _, stray := range []string{"select n from a", "select book()", "set app.tenant = 1", "select last_insert_id()"} {
			r.wantRefusal(r.process(func(ctx context.Context, _ *sql.Tx) error {
				_, _ = r.strict.ExecContext(outside, stray)
				return insertInto(ctx, r.strict, "a", 1)
			}), thisFile)
		}
	})
}

func TestJoinedCallAfterTheHandlerIsLogged(t *testing.T) {
	t.Parallel()
	r := newJoinRig(t, inboxsql.SQLite, sql.LevelDefault)
	for name, audit := range map[string]func(context.Context){
		"a statement":   func(ctx context.Context) { _, _ = r.strict.ExecContext(ctx, addOne) },
		"a transaction": func(ctx context.Context) { _, _ = r.shared.BeginTx(ctx, nil) },
	} {
		var log strings.Builder
		var late func()
		consumer, err := inbox.New(r.store, "orders", keyfunc.JSON("id"), func(ctx context.Context, _ *sql.Tx, _ *inbox.Message) error {
			late = func() { audit(context.WithoutCancel(ctx)) }
			return nil
		}, &inbox.Config{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))})
		r.must(err)
		_, err = consumer.Process(t.Context(), r.message())
		late()
		late()
		r.wantRows(err, "")
		if got := log.String(); strings.Count(got, "inbox.AfterCommit") != 1 || !strings.Contains(got, thisFile) {
			t.Errorf("%s: the log has %q", name, got)
		}
	}
}

// The guide says to test a handler on JoinedDB(nil), even if the service sets PoolOutsideHandlers.
func TestOnceFindsAReadWithoutTheContext(t *testing.T) {
	t.Parallel()
	r := newJoinRig(t, inboxsql.SQLite, sql.LevelDefault)
	outside := t.Context()
	failures := &failureLog{TB: t}
	inboxtest.Once(failures, r.consumer(func(ctx context.Context, _ *sql.Tx) error {
		var total int
		_ = r.strict.QueryRowContext(outside, "select count(*) from a").Scan(&total)
		return insertInto(ctx, r.strict, "b", total)
	}), r.message(), nil)
	if got := failures.text.String(); !strings.Contains(got, thisFile) {
		t.Errorf("Once reported %q", got)
	}
}

// The guides recommend Chaos for a repository that skips what it remembers to have stored, and AfterCommit as the repair.
func TestChaosFindsARepositoryThatRemembers(t *testing.T) {
	t.Parallel()
	for _, isRepaired := range []bool{false, true} {
		failures := &failureLog{TB: t}
		inboxtest.Chaos(failures, func(tb testing.TB) *inboxtest.World[*sql.Tx] {
			r := newJoinRig(tb, inboxsql.SQLite, sql.LevelDefault)
			var stored sync.Map
			save := func(ctx context.Context, _ *sql.Tx, m *inbox.Message) error {
				n, _ := strconv.Atoi(m.MessageKey)
				if _, isStored := stored.Load(n); isStored {
					return nil
				}
				if err := insertInto(ctx, r.strict, "a", n); err != nil {
					return err
				}
				remember := func(context.Context) error {
					stored.Store(n, true)
					return nil
				}
				if isRepaired {
					return inbox.AfterCommit(ctx, remember)
				}
				return remember(ctx)
			}
			state := func(ctx context.Context) (any, error) {
				return readNumbers(ctx, r.pool, "select n from a order by n", nil)
			}
			return &inboxtest.World[*sql.Tx]{Store: r.store, Handler: save, State: state, Restart: stored.Clear}
		}, keyfunc.JSON("id"), []*broker.Message{{Body: []byte(`{"id":1}`)}, {Body: []byte(`{"id":2}`)}}, &inboxtest.ChaosConfig{Rounds: 10})
		if report := failures.text.String(); strings.Contains(report, "seed") == isRepaired {
			t.Errorf("repaired: %v; Chaos reported %q", isRepaired, report)
		}
	}
}
