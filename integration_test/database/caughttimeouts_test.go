package database_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// catchers update an account and hide every failure: as a function, and as a trigger on effects.
const catchers = `create function bump(account int) returns int language plpgsql as $$ begin
	update accounts set n = n + 1 where id = account; return 1;
	exception when query_canceled or others then return 0; end $$;
create function bump() returns trigger language plpgsql as 'begin perform bump(new.v::int); return null; end';`

// Batches keep every write, however the handler's SQL hides their lock timeouts.
func (k storeKind[Tx]) caughtLockTimeouts(t *testing.T) {
	messages := testenv.Size(150, 3000)
	insert := func(ctx context.Context, tx Tx, account int) error {
		return k.exec(ctx, tx, "insert into effects values ($1)", strconv.Itoa(account))
	}
	for name, c := range map[string]struct {
		setup   string
		handler func(ctx context.Context, tx Tx, account int) error
	}{
		"function": {"", func(ctx context.Context, tx Tx, account int) error {
			return k.exec(ctx, tx, "select bump($1)", account)
		}},
		"trigger":          {"create trigger bump after insert on effects for each row execute function bump()", insert},
		"deferred trigger": {"create constraint trigger bump after insert on effects initially deferred for each row execute function bump()", insert},
		"rows left open":   {"", func(ctx context.Context, tx Tx, account int) error { return leaveRowsOpen(ctx, tx, account) }},
		"the connection":   {"", func(ctx context.Context, tx Tx, account int) error { return bumpOnConnection(ctx, tx, account) }},
	} {
		t.Run(name, func(t *testing.T) {
			pool, store := k.open(t)
			if _, err := pool.Exec(t.Context(), catchers+c.setup); err != nil {
				t.Fatal(err)
			}
			k.consume(t, pool, store, messages, inbox.Config{BatchSize: 50}, func(ctx context.Context, tx Tx, m *inbox.Message) error {
				i, err := strconv.Atoi(m.MessageKey)
				return errors.Join(err, c.handler(ctx, tx, (i*7+i/10)%10))
			})
			if n := kit.Count(t, pool, "select sum(n) from accounts"); n != messages {
				t.Errorf("%d of %d acked updates have committed", n, messages)
			}
		})
	}
}

// leaveRowsOpen calls bump in a query whose first rows arrive before the call, and reads no row.
func leaveRowsOpen[Tx any](ctx context.Context, tx Tx, account int) (err error) {
	const query = "select repeat('x', 9000), case when i = 3 then bump($1) end from generate_series(1, 3) i"
	ctx = context.WithoutCancel(ctx) // It ends when the handler returns, and the driver would then close the connection.
	switch tx := any(tx).(type) {
	case pgx.Tx:
		_, err = tx.Query(ctx, query, account) //nolint:sqlclosecheck // The store has to close them.
	case *sql.Tx:
		_, err = tx.QueryContext(ctx, query, account) //nolint:sqlclosecheck,rowserrcheck // The store has to close them.
	}
	return err
}

// bumpOnConnection bypasses the pgx.Tx, and recovers from a failed update as a function would.
func bumpOnConnection[Tx any](ctx context.Context, tx Tx, account int) error {
	var exec func(query string) error
	switch tx := any(tx).(type) {
	case pgx.Tx:
		exec = func(query string) error { _, err := tx.Conn().Exec(ctx, query); return err }
	case *sql.Tx:
		exec = func(query string) error { _, err := tx.ExecContext(ctx, query); return err }
	}
	err := exec("savepoint own")
	if err == nil && exec(fmt.Sprintf("update accounts set n = n + 1 where id = %d", account)) != nil {
		err = exec("rollback to savepoint own")
	}
	return err
}

// Statements that are always slower than the shortest lock timeout, as over a slow network, do not make
// every message run twice.
func (k storeKind[Tx]) slowStatements(t *testing.T) {
	const messages = 40
	pool, store := k.open(t)
	var runs atomic.Int64
	k.consume(t, pool, store, messages, inbox.Config{Workers: 1, BatchSize: 10, BatchTime: -1}, func(ctx context.Context, tx Tx, _ *inbox.Message) error {
		runs.Add(1)
		return k.exec(ctx, tx, "select pg_sleep(0.03)")
	})
	if runs.Load() > messages+messages/4 {
		t.Errorf("%d runs for %d messages", runs.Load(), messages)
	}
}
