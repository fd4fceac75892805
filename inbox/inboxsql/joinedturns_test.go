package inboxsql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

type ending int

const (
	commits ending = iota
	rollsBack
	isCanceled
)

// txWork is the work of a transaction. db is for the calls beside it.
type txWork func(ctx context.Context, tx *sql.Tx, db *sql.DB) error

func transaction(end ending, work txWork) repository {
	return func(ctx context.Context, db *sql.DB) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		switch err = work(ctx, tx, db); {
		case err != nil, end == isCanceled:
			return err
		case end == rollsBack:
			return tx.Rollback()
		}
		return tx.Commit()
	}
}

func sending(statements ...string) repository {
	return func(ctx context.Context, db *sql.DB) error { return sendAll(ctx, db, statements...) }
}

func inGoroutines(all ...repository) repository {
	return func(ctx context.Context, db *sql.DB) error {
		var group errgroup.Group
		for _, code := range all {
			group.Go(func() error { return code(ctx, db) })
		}
		return group.Wait()
	}
}

// interrupted sends first, runs meanwhile, and sends the rest.
func interrupted(first string, meanwhile repository, rest ...string) txWork {
	return func(ctx context.Context, tx *sql.Tx, db *sql.DB) error {
		return errors.Join(sendAll(ctx, tx, first), meanwhile(ctx, db), sendAll(ctx, tx, rest...))
	}
}

// addTen locks and reads the counter, runs meanwhile, and saves the counter.
func (r *sessionRig) addTen(meanwhile repository) txWork {
	return func(ctx context.Context, tx *sql.Tx, db *sql.DB) error {
		n, err := readNumbers(ctx, tx, r.lockCounter, nil)
		if err != nil {
			return err
		}
		return errors.Join(meanwhile(ctx, db), sendAll(ctx, tx, "update counter set n = 10 + "+n))
	}
}

const (
	addBump    = "insert into bumps values (1)"
	addCascade = "alter table counter add owner integer, add foreign key (owner) references a (n) on delete cascade"
)

// lookUpMissing is an errgroup that ends with an accepted ErrNoRows, and so cancels its other look-ups.
func lookUpMissing(ctx context.Context, db *sql.DB) error {
	group, ctx := errgroup.WithContext(ctx)
	for range 4 {
		group.Go(func() error { return db.QueryRowContext(ctx, "select n from b").Scan(new(int)) })
	}
	if err := group.Wait(); !errors.Is(err, sql.ErrNoRows) {
		return err
	}
	return nil
}

// randomRepository returns code whose rows do not depend on the order of the goroutines.
func (r *sessionRig) randomRepository(dice *rand.Rand, n int, callsBeside bool) repository {
	meanwhile := sending()
	if callsBeside {
		meanwhile = []repository{meanwhile, sending(addTagged(100 + n)), sending(addParent(100 + n)), lookUpMissing}[dice.IntN(4)]
	}
	end := []ending{commits, commits, commits, rollsBack, isCanceled}[dice.IntN(5)]
	kinds := []repository{
		transaction(end, interrupted(addParent(n), meanwhile, r.addChild(n))),
		transaction(end, interrupted(fmt.Sprint(r.setTenant, n), meanwhile, addTagged(n), r.setTenant+"0")),
		transaction(end, r.addTen(meanwhile)),
		transaction(end, interrupted("savepoint s", meanwhile, addParent(n), "rollback to savepoint s", addBump)),
		sending(addBump, addTagged(n), addParent(n)),
		lookUpMissing,
	}
	return kinds[dice.IntN(len(kinds))]
}

// TestJoinedEqualsThePool, with goroutines, cancellation, row locks, settings, generated ids and triggers.
func TestJoinedEqualsThePoolInGoroutines(t *testing.T) {
	t.Parallel()
	onEachSession(t, func(t *testing.T, r *sessionRig) {
		seeds := testenv.Size(12, 90)
		succeeded := 0
		for seed := range seeds {
			dice := rand.New(rand.NewPCG(uint64(seed), 0))
			callsBeside := seed%3 == 0 && r.dialect != inboxsql.SQLite
			all := make([]repository, 6)
			for n := range all {
				all[n] = r.randomRepository(dice, n+1, callsBeside)
			}
			if err := r.compare(fmt.Sprint("seed ", seed), inGoroutines(all...)); err != nil {
				t.Logf("seed %d: %v", seed, err)
				continue
			}
			succeeded++
		}
		if succeeded < seeds/3 {
			t.Errorf("only %d of %d runs have succeeded", succeeded, seeds)
		}
	})
}

func TestJoinedCanceledSiblings(t *testing.T) {
	t.Parallel()
	onEachDialect(t, func(_ *testing.T, r *joinRig) {
		canceled := transaction(isCanceled, interrupted(addTwo, sending()))
		for range 20 {
			r.wantRows(r.process(func(ctx context.Context, _ *sql.Tx) error {
				return errors.Join(lookUpMissing(ctx, r.strict), canceled(ctx, r.strict), insertInto(ctx, r.strict, "a", 1), canceled(ctx, r.strict))
			}), "1")
		}
	})
}

// The transaction waits for a goroutine, so the guess that it will end first is wrong.
func TestJoinedTransactionWaitsForAGoroutine(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(r *sessionRig) {
		r.must(r.compare("another table", transaction(commits, r.addTen(inGoroutines(sending(addTagged(1)), lookUpMissing)))))
		r.must(r.compare("a trigger on another table", transaction(commits, interrupted("delete from a", inGoroutines(sending(addBump))))))
		mysqltest.Exec(r.tb, r.pool, addCascade)
		r.must(r.compare("an insert does not cascade", transaction(commits, r.addTen(inGoroutines(sending(addOne))))))
	})
}

// On a pool these statements wait for the lock, however long its transaction is idle.
func TestJoinedIndirectWritesKeepWaiting(t *testing.T) {
	t.Parallel()
	for name, statement := range map[string]string{"trigger": addBump, "view": "update counted set n = 1", "cascade": "delete from a"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachServer(t, func(r *sessionRig) {
				mysqltest.Exec(r.tb, r.pool, "create view counted as select n from counter", addCascade)
				code := transaction(commits, r.addTen(inGoroutines(sending(statement))))
				r.wantRefusal(r.process(func(ctx context.Context, _ *sql.Tx) error { return code(ctx, r.strict) }), "a trigger, a view or a foreign key")
			})
		})
	}
}

// On the bubble's clock only waiting takes time.
func TestJoinedTurns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newSessionRig(newJoinRig(t, inboxsql.SQLite, sql.LevelDefault))
		pause := func(d time.Duration) repository {
			return func(context.Context, *sql.DB) error {
				<-time.After(d)
				return nil
			}
		}
		twenty := func(work func(n int) txWork) repository {
			all := make([]repository, 20)
			for n := range all {
				all[n] = transaction(commits, work(n))
			}
			return inGoroutines(all...)
		}
		lateBump := func(ctx context.Context, db *sql.DB) error {
			return errors.Join(pause(time.Millisecond)(ctx, db), sendAll(ctx, db, addBump))
		}
		impatient := func(ctx context.Context, db *sql.DB) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			defer time.AfterFunc(time.Millisecond, cancel).Stop()
			return sendAll(ctx, db, addParent(2))
		}
		const parents = "select count(*) from parents"
		for _, c := range []struct {
			name        string
			code        repository
			limit       time.Duration
			query, want string
		}{
			{"ids", twenty(func(n int) txWork { return interrupted(addParent(n), pause(time.Millisecond), r.addChild(n)) }),
				20 * time.Millisecond, parents + " p join children c on c.parent = p.id and c.n = p.n", "20"},
			{"nested calls", twenty(func(n int) txWork { return interrupted(addParent(n), sending(addParent(n))) }), 0, parents, "40"},
			{"awaited goroutines", twenty(func(n int) txWork { return interrupted(addParent(n), inGoroutines(sending(addParent(n)))) }),
				200 * time.Millisecond, parents, "40"},
			{"canceled in the queue", transaction(commits, interrupted(addParent(1), inGoroutines(impatient))), 200 * time.Millisecond, parents, "2"},
			{"remote calls", twenty(func(n int) txWork { return interrupted(addParent(n), pause(3*time.Second)) }), 3200 * time.Millisecond, parents, "20"},
			{"a trigger", inGoroutines(transaction(commits, r.addTen(pause(time.Second))), lateBump), time.Second, "select n from counter", "11"},
		} {
			var took time.Duration
			err := r.process(func(ctx context.Context, _ *sql.Tx) error {
				start := time.Now()
				defer func() { took = time.Since(start) }()
				return c.code(ctx, r.strict)
			})
			got, readErr := readNumbers(t.Context(), r.pool, c.query, nil)
			r.must(readErr)
			if err != nil || got != c.want || took > c.limit {
				t.Errorf("%s: %s after %v, want %s within %v: %v", c.name, got, took, c.want, c.limit, err)
			}
			r.takeAll()
		}
	})
}
