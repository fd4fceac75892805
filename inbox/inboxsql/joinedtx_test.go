package inboxsql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

const (
	addOne = " insert into a values (1)"
	addTwo = " insert into b values (2)"
)

func TestJoinedTransactions(t *testing.T) {
	t.Parallel()
	onEachDialect(t, testJoinedTransactions)
}

func TestCitusJoinedTransactions(t *testing.T) {
	t.Parallel()
	testJoinedTransactions(t, newJoinRig(t, inboxsql.PostgreSQL, sql.LevelDefault))
}

func testJoinedTransactions(t *testing.T, r *joinRig) {
	t.Helper()
	const undoes = "would also undo"
	for _, c := range []struct {
		script
		rows, remedy string
	}{
		{script: script{"x begin", "x" + addOne, "x rollback", "db" + addTwo}, rows: "2"},
		{script: script{"db" + addOne, "x begin", "x" + addOne, "x rollback", "db" + addTwo}, rows: "1 2"},
		{script: script{"x begin", "x" + addOne, "y begin", "y" + addTwo, "x commit", "y rollback"}, rows: "1"},
		{script: script{"x begin", "x" + addOne, "y begin", "y select n from b", "x rollback", "y" + addTwo, "y rollback"}},
		{script: script{"x begin", "x select n from a", "db" + addTwo, "x rollback"}, rows: "2"},
		{script: script{"x begin", "x select n from a", "db" + addTwo}, rows: "2"},
		{script: script{"x begin", "x" + addOne, "x savepoint s", "x" + addTwo, "x rollback to savepoint s", "x commit"}, rows: "1"},
		{script: script{"x begin", "x" + addOne, "db" + addTwo, "x rollback"}, remedy: undoes},
		{script: script{"x begin", "x" + addOne, "tx" + addTwo, "x rollback"}, remedy: undoes},
		{script: script{"x begin", "x" + addOne, "y begin", "y" + addTwo, "y commit", "x rollback"}, remedy: undoes},
		{script: script{"x begin", "x savepoint s", "db" + addTwo, "x rollback to savepoint s", "x commit"}, remedy: undoes},
		{script: script{"db" + addTwo, "x begin", "x" + addOne}, remedy: "commit it or roll it back"},
		{script: script{"x begin", "x" + addOne, "db select n from a", "x commit"}, remedy: "send it in that transaction"},
		{script: script{"db delete from missing", "x begin", "x" + addOne, "x rollback", "db" + addTwo}, remedy: "missing"},
		{script: script{"x begin", "x" + addOne, "db select n from missing", "x rollback", "db" + addTwo}, remedy: "return this error"},
		{script: script{"db select pg_advisory_lock(1)", "db" + addOne}, remedy: "pg_advisory_xact_lock"},
		{script: script{"db select get_lock('a', 1)", "db" + addOne}, remedy: "FOR UPDATE"},
		{script: script{"x begin", "x" + addOne, "x COMMIT", "x rollback"}, remedy: "return nil to commit"},
	} {
		t.Log(c.script)
		if _, err := r.play(c.script); c.remedy != "" {
			r.wantRefusal(err, c.remedy)
		} else {
			r.wantRows(err, c.rows)
		}
	}
}

func TestJoinedCommitOnPostgreSQL(t *testing.T) {
	t.Parallel()
	r := newJoinRig(t, inboxsql.PostgreSQL, sql.LevelDefault)
	_, err := r.play(script{"x begin", "x" + addOne, "x" + addOne, "x commit", "db" + addTwo})
	r.wantRows(err, "2")

	staged := script{"x begin", "x create temporary table if not exists staged (n int) on commit delete rows",
		"x insert into staged values (1)", "x insert into a select sum(n) from staged", "x commit"}
	_, err = r.play(staged)
	r.wantRows(err, "1")
	_, err = r.play(slices.Concat(staged, staged))
	r.wantRefusal(err, "drop the temporary table yourself")
}

func TestJoinedTransactionOptions(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		store  sql.IsolationLevel
		asked  sql.TxOptions
		remedy string
	}{
		{asked: sql.TxOptions{Isolation: sql.LevelReadCommitted}},
		{store: sql.LevelSerializable, asked: sql.TxOptions{Isolation: sql.LevelSerializable}},
		{asked: sql.TxOptions{Isolation: sql.LevelSerializable}, remedy: "Config.Isolation"},
		{store: sql.LevelRepeatableRead, asked: sql.TxOptions{Isolation: sql.LevelReadCommitted}, remedy: "Config.Isolation"},
		{asked: sql.TxOptions{ReadOnly: true}, remedy: "without ReadOnly"},
	} {
		r := newJoinRig(t, inboxsql.PostgreSQL, c.store)
		err := r.process(func(ctx context.Context, _ *sql.Tx) error {
			if own, err := r.strict.BeginTx(ctx, &c.asked); err == nil {
				_ = insertInto(ctx, own, "a", 1)
				_ = own.Commit()
			}
			return nil
		})
		if c.remedy != "" {
			r.wantRefusal(err, c.remedy)
		} else {
			r.wantRows(err, "1")
		}
	}
}

func TestJoinedLockThenReadOnMySQL(t *testing.T) {
	t.Parallel()
	r := newJoinRig(t, inboxsql.MySQL, sql.LevelRepeatableRead)
	lockThenRead := script{"x begin", "x select n from a for update", "x select n from b", "x" + addTwo, "x commit"}
	_, err := r.play(lockThenRead)
	r.wantRows(err, "2")
	_, err = r.play(append(script{"db select n from b"}, lockThenRead...))
	r.wantRefusal(err, "add FOR UPDATE")
}

// On one session the row lock keeps nobody out, so the goroutines would overwrite each other's counts.
func TestJoinedGoroutinesKeepTheirLocks(t *testing.T) {
	t.Parallel()
	onEachDialect(t, func(t *testing.T, r *joinRig) {
		mysqltest.Exec(t, r.pool, "insert into a values (0)")
		read := "select n from a for update"
		if r.dialect == inboxsql.SQLite { // Its transactions begin with the write lock.
			read = "select n from a"
		}
		increment := func(ctx context.Context) error {
			own, err := r.strict.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			n, readErr := readNumbers(ctx, own, read, nil)
			_, err = own.ExecContext(ctx, "update a set n = 1 + "+n)
			return errors.Join(readErr, err, own.Commit())
		}
		r.wantRows(r.process(func(ctx context.Context, _ *sql.Tx) error {
			failures := make([]error, 20)
			var all sync.WaitGroup
			for i := range failures {
				all.Go(func() { failures[i] = increment(ctx) })
			}
			all.Wait()
			return errors.Join(failures...)
		}), "20")
	})
}

// Random code has the result that it has on the pool, or fails and commits nothing. Without overlap it never fails.
func TestJoinedEqualsThePool(t *testing.T) {
	t.Parallel()
	onEachDialect(t, func(t *testing.T, r *joinRig) {
		plain := r.pool
		if r.dialect == inboxsql.MySQL { // Its handlers run at READ COMMITTED, as PostgreSQL's pool does.
			plain = newJoinRig(t, inboxsql.PostgreSQL, sql.LevelDefault).pool
		}
		control := &joinRig{tb: t, pool: plain}
		for seed := range testenv.Size(30, 150) {
			overlaps := seed%3 > 0 && r.dialect != inboxsql.SQLite // On SQLite's pool that would block.
			s := randomScript(rand.New(rand.NewPCG(uint64(seed), 0)), overlaps)
			wantSeen := s.run(t.Context(), plain, nil)
			wantRows := control.take()
			seen, err := r.play(s)
			rows := r.take()
			isEqual := err == nil && rows == wantRows && slices.Equal(seen, wantSeen)
			failedLoudly := err != nil && rows == "" && overlaps
			if !isEqual && !failedLoudly {
				t.Fatalf("seed %d: %v\njoined: %q, rows %q\npool:   %q, rows %q", seed, err, seen, rows, wantSeen, wantRows)
			}
		}
	})
}

// randomScript rarely reads during an overlap, because a refused read waits first.
func randomScript(dice *rand.Rand, overlaps bool) (s script) {
	var open []string
	end := func(who string) {
		s = append(s, who+[]string{" commit", " rollback"}[dice.IntN(2)])
		open = slices.DeleteFunc(open, func(other string) bool { return other == who })
	}
	for n := range 12 {
		who := []string{"db", "x", "y", "z"}[dice.IntN(4)]
		if !overlaps && len(open) > 0 {
			who = open[0]
		}
		table := []string{"a", "b"}[dice.IntN(2)]
		isAlone := len(open) == 0 || slices.Equal(open, []string{who})
		switch kind := dice.IntN(40); {
		case who != "db" && !slices.Contains(open, who):
			open = append(open, who)
			s = append(s, who+" begin")
		case who != "db" && kind >= 28:
			end(who)
		case kind == 0, isAlone && kind < 14:
			s = append(s, who+" select n from "+table+" order by n")
		default:
			s = append(s, fmt.Sprintf("%s insert into %s values (%d)", who, table, n))
		}
	}
	for len(open) > 0 {
		end(open[dice.IntN(len(open))])
	}
	return s
}
