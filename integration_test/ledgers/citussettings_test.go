package ledgers_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// A deferred trigger on the workers reads synchronous_commit while the transaction commits.
func TestCitusWorkersCommitDurably(t *testing.T) { //nolint:paralleltest // It changes the workers' settings.
	c := newCitus(t, pgtest.Schema)
	c.colocate("effects", "id text not null")
	c.exec(`create function require_durable() returns trigger language plpgsql as $$ begin
  if current_setting('synchronous_commit') <> 'on' then raise 'the commit is not durable'; end if; return null; end $$`)
	c.exec(`do $$ begin set local citus.enable_unsafe_triggers = on;
  create constraint trigger durable after insert on effects initially deferred for each row execute function require_durable(); end $$`)
	t.Cleanup(func() { c.onAll("alter system reset synchronous_commit", "select pg_reload_conf()") })
	for _, n := range c.workers {
		c.on(n, "alter system set synchronous_commit = off")
		c.on(n, "select pg_reload_conf()")
		kit.Eventually(t, kit.CitusPatience, "the setting applies", func() bool { return c.on(n, "show synchronous_commit") == "off" })
	}
	c.pool.Reset()
	if _, err := c.pool.Exec(t.Context(), "insert into effects values ('a', 'outside the inbox')"); err == nil {
		t.Fatal("the trigger does not notice a commit that is not durable")
	}
	for _, load := range []citusLoad{{}, {sql: true}, {batchSize: 10}, {sql: true, batchSize: 10}} {
		c.exec("truncate effects")
		queue := c.consume(load.sql, inbox.Config{BatchSize: load.batchSize, Retry: inbox.Retry{MaxAttempts: 1}},
			func(ctx context.Context, tx kit.LedgerTx, m *inbox.Message) error {
				return tx.Exec(ctx, "insert into effects values ($1, $2)", m.Tenant, m.MessageKey)
			})
		queue.handle(4, 10)
		queue.stop()
		if n := c.count("select count(*) from effects"); n != 40 {
			t.Errorf("%+v: %d of 40 messages have committed durably", load, n)
		}
	}
}

// yields is called when a handler's run is rolled back to let its batch commit.
type yields func()

func (y yields) OnHandle(ctx context.Context, _ inbox.HandleEvent) (context.Context, func(error)) {
	return ctx, func(err error) {
		if errors.Is(err, inbox.ErrYielded) {
			y()
		}
	}
}

// A later message of a batch does not wait for a row that is locked on a worker: the earlier ones commit.
func TestCitusBatchYieldsOnWorker(t *testing.T) { //nolint:paralleltest // Other tests crash the cluster.
	c := newCitus(t, pgtest.Schema)
	c.colocate("effects", "id text, attempt int not null default 0, primary key (tenant, id)")
	for _, useSQL := range []bool{false, true} {
		if !yieldsOnWorker(t, c, useSQL, fmt.Sprint("sql-", useSQL)) {
			t.Errorf("inboxsql %v: the second message has not yielded", useSQL)
		}
	}
}

// yieldsOnWorker runs a message, and one whose row is locked. It reports whether the second one yielded.
func yieldsOnWorker(t *testing.T, c *citusCluster, useSQL bool, tenant string) bool {
	t.Helper()
	c.exec("insert into effects values ($1, 'free'), ($1, 'locked')", tenant)
	holder, err := c.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Rollback(t.Context()) //nolint:errcheck // It has ended, unless the test has failed.
	if _, err := holder.Exec(t.Context(), "select from effects where tenant = $1 and id = 'locked' for update", tenant); err != nil {
		t.Fatal(err)
	}
	var yielded atomic.Bool
	queue := c.consume(useSQL, inbox.Config{Workers: 1, BatchSize: 10, BatchTime: -1, MaxInFlightBytes: -1, Hooks: []inbox.Hook{yields(func() { yielded.Store(true) })}},
		func(ctx context.Context, tx kit.LedgerTx, m *inbox.Message) error {
			return tx.Exec(ctx, "update effects set attempt = attempt + $3 where tenant = $1 and id = $2", m.Tenant, m.MessageKey, m.Attempt)
		})
	defer queue.stop()
	queue.Publish(citusMessage(tenant, "free"), citusMessage(tenant, "locked"))
	const once = "select count(*) from effects where tenant = $1 and attempt = 1"
	kit.Eventually(t, kit.CitusPatience, "the first message commits", func() bool { return c.count(once, tenant) == 1 })
	if err := holder.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if queue.drain(); c.count(once, tenant) != 2 {
		t.Errorf("%s: want both messages to run once, in their first attempt", tenant)
	}
	return yielded.Load()
}

// Batches keep every write although a function or a deferred trigger on a worker hides its lock timeouts.
func TestCitusCaughtLockTimeouts(t *testing.T) { //nolint:paralleltest // Other tests crash the cluster.
	c := newCitus(t, pgtest.Schema)
	c.colocate("accounts", "id int, n int not null default 0, primary key (tenant, id)")
	c.colocate("effects", "account int not null")
	c.exec("insert into accounts select 'tenant-0', generate_series(0, 4)")
	schema := citusRows[struct{ Name string }](c, "select current_schema()::text")[0].Name
	c.exec(`create function bump(of text, account int) returns int language plpgsql as $$ begin
  update ` + schema + `.accounts set n = n + 1 where tenant = of and id = account; return 1;
  exception when lock_not_available then return 0; end $$`)
	c.exec(`create function bump() returns trigger language plpgsql as $$ begin
  set local citus.allow_nested_distributed_execution = on; perform ` + schema + `.bump(new.tenant, new.account); return null; end $$`)
	c.exec(`do $$ begin set local citus.enable_unsafe_triggers = on;
  create constraint trigger bump after insert on effects initially deferred for each row execute function bump(); end $$`)
	const messages = 200
	for _, statement := range []string{"insert into effects values ($1, $2)", "select bump($1, $2)"} {
		for _, useSQL := range []bool{false, true} {
			c.exec("update accounts set n = 0")
			var next atomic.Int64
			queue := c.consume(useSQL, inbox.Config{BatchSize: 10}, func(ctx context.Context, tx kit.LedgerTx, m *inbox.Message) error {
				return tx.Exec(ctx, statement, m.Tenant, next.Add(1)*7%11%5)
			})
			queue.handle(1, messages)
			queue.stop()
			if n := c.count("select sum(n) from accounts"); n != messages {
				t.Errorf("%s, database/sql %v: %d of %d acked updates have committed", statement, useSQL, n, messages)
			}
		}
		c.exec("do $$ begin set local citus.enable_unsafe_triggers = on; drop trigger if exists bump on effects; end $$")
	}
}
