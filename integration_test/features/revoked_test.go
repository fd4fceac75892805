package features_test

import (
	"context"
	"database/sql"
	"log/slog"
	"net/url"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// processor is a consumer on either store.
type processor interface {
	Process(ctx context.Context, m *broker.Message) (inbox.Result, error)
}

// withoutEmit returns a consumer on each store, whose role may not call pg_logical_emit_message.
func withoutEmit(t *testing.T, admin *pgxpool.Pool, address string) map[string]processor {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	u, err := url.Parse(address)
	must(err)
	query := u.Query()
	query.Set("role", "pg_monitor") // Every server has this role, so there is none to drop.
	u.RawQuery = query.Encode()
	_, err = admin.Exec(t.Context(), `create table effects (key text primary key);
		grant select, insert, update, delete on all tables in schema public to pg_monitor;
		do $$ declare f regprocedure; begin for f in select oid from pg_proc where proname = 'pg_logical_emit_message' loop
			execute format('revoke execute on function %s from public', f); end loop; end $$`)
	must(err)
	pool, err := pgxpool.New(t.Context(), u.String())
	must(err)
	t.Cleanup(pool.Close)
	db := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = db.Close() })

	cfg := &inbox.Config{Logger: slog.New(slog.DiscardHandler)}
	pgxStore, err := inboxpgx.New(pool)
	must(err)
	onPgx, err := inbox.New(pgxStore, "inboxpgx", keyfunc.MessageID(), kit.Effect, cfg)
	must(err)
	sqlStore, err := inboxsql.New(db)
	must(err)
	onSQL, err := inbox.New(sqlStore, "inboxsql", keyfunc.MessageID(), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		_, err := tx.ExecContext(ctx, "insert into effects values ($1)", m.MessageKey)
		return err
	}, cfg)
	must(err)
	return map[string]processor{"inboxpgx": onPgx, "inboxsql": onSQL}
}

// processTwice handles a new message and its duplicate.
func processTwice(t *testing.T, c processor, id string) {
	t.Helper()
	for _, want := range []inbox.Outcome{inbox.FirstAttempt, inbox.Replay} {
		if result, err := c.Process(t.Context(), &broker.Message{ID: id}); err != nil || result.Outcome != want {
			t.Errorf("%s: %q, %v; want %q", id, result.Outcome, err, want)
		}
	}
}

func TestEmitMessageRevoked(t *testing.T) {
	t.Parallel()
	address := servers.Postgres(t)
	admin := kit.OpenPool(t, address)
	for name, c := range withoutEmit(t, admin, address) {
		processTwice(t, c, name)
	}
	if n := kit.Count(t, admin, "select count(*) from effects"); n != 2 {
		t.Errorf("%d effects, want 2", n)
	}
}

// A replay still waits for the standby, although it has nothing of its own to write.
func TestEmitMessageRevokedWithStandby(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	primary := servers.OwnPostgres(t)
	standby := servers.OwnStandby(t, primary)
	admin := kit.OpenPool(t, primary.Address)
	for _, text := range []string{"alter system set synchronous_standby_names = '*'", "select pg_reload_conf()"} {
		if _, err := admin.Exec(t.Context(), text); err != nil {
			t.Fatal(err)
		}
	}
	kit.Eventually(t, time.Minute, "the standby is synchronous", func() bool {
		return kit.Count(t, admin, "select count(*) from pg_stat_replication where sync_state = 'sync'") == 1
	})
	consumers := withoutEmit(t, admin, primary.Address)
	for name, c := range consumers {
		processTwice(t, c, name)
	}

	standby.Crash(t)
	ended := make(chan error, len(consumers))
	for name, c := range consumers {
		go func() {
			_, err := c.Process(t.Context(), &broker.Message{ID: name})
			ended <- err
		}()
	}
	kit.Eventually(t, time.Minute, "both replays wait for the standby", func() bool {
		if len(ended) > 0 {
			t.Fatalf("a replay ended without the standby: %v", <-ended)
		}
		return kit.Count(t, admin, "select count(*) from pg_stat_activity where wait_event = 'SyncRep'") == len(consumers)
	})
	standby.Start(t)
	for range consumers {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	if effects, guards := kit.Count(t, admin, "select count(*) from effects"), kit.Count(t, admin, "select count(*) from inbox_guard"); effects != 2 || guards != 0 {
		t.Errorf("%d effects and %d guard rows, want 2 and 0", effects, guards)
	}
}
