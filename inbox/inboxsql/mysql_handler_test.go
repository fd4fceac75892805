package inboxsql_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/patient"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

const (
	addEffect  = "insert into effects values ('work')"
	lockFirst  = "update accounts set n = n + 1 where id = 1"
	lockSecond = "update accounts set n = n + 1 where id = 2"
)

// deadlock makes tx the victim of a deadlock in second, which must lock account 2. The server picks the
// transaction that has written less.
func (r *mysqlRig) deadlock(ctx context.Context, tx *sql.Tx, second func()) {
	other := r.hold("update accounts set n = n + 1 where id > 1") //nolint:contextcheck // It has the test's context.
	_ = execAll(ctx, tx, lockFirst)
	var wg sync.WaitGroup
	wg.Go(func() { _ = execAll(ctx, other, lockFirst); _ = other.Rollback() })
	second()
	wg.Wait()
}

func TestMySQLIgnoredDeadlock(t *testing.T) {
	t.Parallel()
	for name, second := range map[string]func(context.Context, *sql.Tx){
		"in a write": func(ctx context.Context, tx *sql.Tx) {
			_ = execAll(ctx, tx, lockSecond, "savepoint s", "rollback to s")
		},
		"in the rows": func(ctx context.Context, tx *sql.Tx) {
			_ = tx.QueryRowContext(ctx, "select repeat('x', 100000) from accounts where id < 5 order by id for update").Scan(new(string))
		},
		"in a function that catches it": func(ctx context.Context, tx *sql.Tx) { _ = execAll(ctx, tx, "select careless()") },
		"in a trigger, with IGNORE":     func(ctx context.Context, tx *sql.Tx) { _ = execAll(ctx, tx, "insert ignore into triggered values (1)") },
		"in a procedure":                func(ctx context.Context, tx *sql.Tx) { _ = execAll(ctx, tx, "call plain()") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onMySQL(t, "", func(r *mysqlRig) {
				r.exec("create function careless() returns int deterministic begin declare continue handler for sqlexception do 0; "+lockSecond+"; return 1; end",
					"create table triggered (n int)", "create trigger t before insert on triggered for each row set new.n = careless()",
					"create procedure plain() "+lockSecond)
				var attempts []int
				r.consume(func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
					if attempts = append(attempts, m.Attempt); len(attempts) == 1 {
						r.deadlock(ctx, tx, func() { second(ctx, tx) })
					}
					return execAll(ctx, tx, addEffect)
				}, "a", "a")
				r.wantRows(map[string]int{"effects": 1, "inbox": 1, "inbox_parked": 0, "inbox_guard": 0, "accounts where n > 0": 0})
				if !slices.Equal(attempts, []int{1, 1}) {
					r.Errorf("attempts %v, want the first one twice", attempts)
				}
			})
		})
	}
}

func TestMySQLProcedureEndsTheTransaction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		body      string
		deadlock  string // the statement that meets one afterwards
		committed int
	}{
		"commit":                   {"commit", "", 1},
		"truncate":                 {"truncate accounts", "", 1},
		"rollback":                 {"rollback", "", 0},
		"commit before a deadlock": {"commit", lockSecond, 1},
		"caught deadlock":          {"do 0", "call careless()", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onMySQL(t, "", func(r *mysqlRig) {
				r.exec("create procedure p() "+c.body, "create procedure careless() begin declare continue handler for sqlexception do 0; "+lockSecond+"; end")
				r.consume(func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) (err error) {
					if _ = execAll(ctx, tx, addEffect, "call p()"); c.deadlock != "" {
						r.deadlock(ctx, tx, func() { _, err = tx.ExecContext(ctx, c.deadlock) })
					}
					return errors.Join(err, execAll(ctx, tx, addEffect))
				}, "a", "a")
				r.wantRows(map[string]int{"effects": c.committed, "inbox_guard": c.committed, "inbox_parked where state = 'dead' and reason = 'effects unknown'": 1})
			})
		})
	}
}

func TestMySQLCrashAfterAProcedureCommits(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) {
		r.exec("create procedure p() commit")
		b, tx := r.start("a")
		_ = execAll(r.Context(), tx, "call p()")
		b.Abort()
		r.wantRows(map[string]int{"inbox_guard where message_key = 'a'": 1})
		if found := r.findings(driver.AdviceRequest{}); !slices.Contains(found, "handler_committed") {
			r.Errorf("findings %q", found)
		}
	})
}

// A procedure that commits for one message must not commit the keys of the others.
func TestMySQLBulkHandler(t *testing.T) {
	t.Parallel()
	for statement, dead := range map[string]int{"insert into effects values (?)": 0, "call book(?)": 1} {
		t.Run(statement, func(t *testing.T) {
			t.Parallel()
			onMySQL(t, "", func(r *mysqlRig) {
				r.exec("create procedure book(k text) begin insert into effects values (k); if k = 'b' then commit; end if; end")
				var shared atomic.Bool
				consumer, err := inbox.NewBulk(patient.Store[inbox.Store[*sql.Tx]](r.store), "billing", keyfunc.JSON("id"), func(ctx context.Context, tx *sql.Tx, all []*inbox.Message) error {
					shared.CompareAndSwap(false, len(all) > 1)
					for _, m := range all {
						if _, err := tx.ExecContext(ctx, statement, m.MessageKey); err != nil {
							return err
						}
					}
					return nil
				}, &inbox.Config{Workers: 1, MaxInFlightBytes: -1, Logger: testenv.Logger(r)})
				r.must(err)
				r.drain(consumer, strings.Split("abcdefghabcdefgh", "")...)
				r.wantRows(map[string]int{"effects": 8, "(select distinct k from effects) as d": 8, "inbox_parked": dead})
				if !shared.Load() {
					r.Error("no messages shared a transaction")
				}
			})
		})
	}
}

// The scanner reads the backslash as an escape, and the server does not.
func TestMySQLHiddenCommit(t *testing.T) {
	t.Parallel()
	onMySQL(t, unusualDSN, func(r *mysqlRig) {
		b, tx := r.start("a")
		_ = execAll(r.Context(), tx, `select 'a\'; commit; select ''`)
		if err := b.Finish(r.Context(), 0, true, nil); !errors.Is(err, inbox.ErrTxEnded) {
			r.Errorf("Finish: %v", err)
		}
	})
}

// The server undoes only the failed statement, and would commit the rest. This error is not one that a handler may catch.
func TestMySQLFailedStatement(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) {
		const fails = "insert into missing values (1, 1)"
		for key, statements := range map[string][]string{"ignored": {fails}, "late": {fails, "savepoint s", "rollback to s"}, "undone": {"savepoint s", fails, "rollback to s"}} {
			b, tx := r.start(key)
			_ = execAll(r.Context(), tx, append(statements, addEffect)...)
			if err := b.Finish(r.Context(), 0, true, nil); errors.Is(err, inbox.ErrSwallowed) == (key == "undone") {
				r.Errorf("%s: Finish: %v", key, err)
			}
			r.must(b.Commit(r.Context()))
		}
		r.wantRows(map[string]int{"effects": 1, "inbox": 1})
	})
}

// Without KILL, the waiting statement would keep the key for 50 s.
func TestMySQLCancelledStatementFreesItsKey(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) {
		r.db.SetMaxOpenConns(1)
		r.hold(lockFirst)
		b, tx := r.start("a")
		var wg sync.WaitGroup
		wg.Go(func() { _ = execAll(r.Context(), tx, lockFirst) })
		r.awaitStatement(lockFirst)
		b.Abort()
		wg.Wait()
		r.handle("a")
	})
}

func TestMySQLIdleHandlerLosesItsKey(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) {
		b, err := r.store.Begin(r.Context(), []driver.Claim{mysqlClaim("a")}, driver.BeginOptions{LockTimeout: time.Second, IdleTimeout: 2 * time.Second})
		r.must(err)
		r.handle("a")
		if err := errors.Join(b.Finish(r.Context(), 0, true, nil), b.Commit(r.Context())); r.store.Classify(err) != driver.ClassUnavailable {
			r.Errorf("Commit: %v", err)
		}
	})
}

func TestMySQLConnectionsReturnUnchanged(t *testing.T) {
	t.Parallel()
	onMySQL(t, "?wait_timeout=77&innodb_lock_wait_timeout=33&sql_safe_updates=1", func(r *mysqlRig) {
		r.db.SetMaxOpenConns(1)
		session := func() (state string) {
			r.must(r.db.QueryRowContext(r.Context(), `select concat_ws(' ', connection_id(), release_all_locks(), @ackafter_lock, @ackafter_autocommit,
  @@autocommit, @@completion_type, @@wait_timeout, @@lock_wait_timeout, @@innodb_lock_wait_timeout, @@sql_mode, @@sql_safe_updates,
  /*!80000 @@transaction_isolation */ /*M! @@tx_isolation */)`).Scan(&state))
			return state
		}
		before := session()
		r.handle("a")
		b, _ := r.start("b")
		b.Abort()
		_, err := r.store.Purge(r.Context(), driver.PurgeRequest{Limit: 1})
		r.must(err)
		if after := session(); after != before {
			r.Errorf("the session was\n%s\nand is\n%s", before, after)
		}
	})
}
