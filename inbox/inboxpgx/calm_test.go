package inboxpgx_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxtest"
	"github.com/ackafter/ackafter/inbox/internal/pgxharness"
	"github.com/ackafter/ackafter/internal/pgtest"
	"github.com/ackafter/ackafter/internal/testenv"
)

// calm counts how often a message alone was claimed without a look.
type calm struct {
	*inboxpgx.Store
	claims *atomic.Int64
}

func (s *calm) Begin(ctx context.Context, claims []inbox.Claim, o inbox.BeginOptions) (inbox.Batch[pgx.Tx], error) {
	b, err := s.Store.Begin(ctx, claims, o)
	if err == nil && len(claims) == 1 && inboxpgx.IsCalm(s.Store, claims[0].Consumer) {
		s.claims.Add(1)
	}
	return b, err
}

// A store that knows that there is nothing to look for must not differ in anything.
func TestPostgresCalm(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	runPlain(t, func(f *inboxtest.StoreFixture[pgx.Tx], claims *atomic.Int64) {
		s := f.Store.(*inboxpgx.Store)
		inboxpgx.ReadCalm(s, 20*time.Millisecond) // Between, things change.
		f.Store = &calm{s, claims}
	})
}

// newCalm is a rig whose store has read, once, that there is nothing to look for; and one
// with another store.
func newCalm(t *testing.T) (calm, other *rig) {
	t.Helper()
	calm = newPlain(t, nil)
	inboxpgx.ReadCalm(calm.store, time.Hour)
	other = &rig{t, calm.db, calm.pool, pgxharness.NewStore(t, calm.pool, "")}
	for _, key := range []string{"meets the partition", "reads it"} {
		calm.handle(inLane(key))
	}
	calm.isCalm(true)
	return calm, other
}

func (r *rig) isCalm(want bool) {
	r.Helper()
	if inboxpgx.IsCalm(r.store, inLane("").Consumer) != want {
		r.Errorf("something is known that spares a look: %v, want %v", !want, want)
	}
}

// inLane is the claim of a message with a lane and a place.
func inLane(key string) inbox.Claim {
	c := claims(key)[0]
	c.Source, c.Position, c.Lane = "orders/3", broker.At(7), "orders/3/A1"
	return c
}

// handle returns what a claim turned out to be. What is claimed is kept, if it may run.
func (r *rig) handle(c inbox.Claim) inbox.Entry {
	r.Helper()
	b, err := r.store.Begin(r.Context(), []inbox.Claim{c}, inbox.BeginOptions{
		LockTimeout: 10 * time.Second, IdleTimeout: time.Minute, Order: inbox.Order{Keep: true, MaxWaiting: 10, MaxWaitingBytes: 1 << 20},
	})
	if err != nil {
		r.Fatal(err)
	}
	e := b.Entries()[0]
	if e.Claimed() && !e.Held {
		err = b.Finish(r.Context(), 0, true, nil)
	}
	if err := errors.Join(err, b.Commit(r.Context())); err != nil {
		r.Fatal(err)
	}
	return e
}

// park parks a message for another attempt, in a transaction that is left open.
func (r *rig) park(c inbox.Claim) inbox.Batch[pgx.Tx] {
	r.Helper()
	b := r.begin(c.MessageKey)
	err := b.Park(r.Context(), 0, inbox.Parked{
		Key: c.Key, Fingerprint: c.Fingerprint, Message: &broker.Message{}, Lane: c.Lane, State: inbox.ParkedRetry, Reason: inbox.ReasonFailed, After: time.Hour,
	})
	if err != nil {
		r.Fatal(err)
	}
	return b
}

// What changes after a store has read that there is nothing to look for is seen by the next
// claim.
func TestCalmEnds(t *testing.T) {
	t.Parallel()
	t.Run("a twin is parked while its key is waited for", func(t *testing.T) {
		t.Parallel()
		calm, other := newCalm(t)
		other.parkBesideTwin(calm.store, "read committed")
	})
	t.Run("the lane is held", func(t *testing.T) {
		t.Parallel()
		calm, other := newCalm(t)
		if err := other.park(inLane("k1")).Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		if e := calm.handle(inLane("k2")); !e.Held {
			t.Errorf("a message behind a parked one: %+v, want one that is held", e)
		}
		calm.isCalm(false)
	})
	t.Run("a conflict is parked, too", func(t *testing.T) {
		t.Parallel()
		calm, other := newCalm(t)
		if err := other.park(inLane("k1")).Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		c := inLane("k1")
		c.Lane, c.Fingerprint = "", []byte("another body")
		if e := other.handle(c); !e.Claimed() {
			t.Fatalf("another body: %+v", e)
		}
		if e := calm.handle(inLane("k1")); e.Outcome != inbox.WasParked {
			t.Errorf("outcome %q, want parked", e.Outcome)
		}
		if n := calm.count("select duplicates from inbox_parked"); n != 1 {
			t.Errorf("%d duplicates are counted of the parked one, want 1", n)
		}
	})
	t.Run("keys are purged", func(t *testing.T) {
		t.Parallel()
		calm, _ := newCalm(t)
		c := inLane("k1")
		c.Retention = time.Microsecond
		if e := calm.handle(c); !e.Claimed() {
			t.Fatalf("a new message: %+v", e)
		}
		calm.isCalm(true)
		for calm.count("select count(*) from inbox where message_key = 'k1'") > 0 {
			if _, err := calm.store.Purge(t.Context(), inbox.PurgeRequest{Limit: 10, Worker: "a"}); err != nil {
				t.Fatal(err)
			}
		}
		if e := calm.handle(c); e.Behind == nil {
			t.Errorf("a message whose key was purged: %+v, want one behind the horizon", e)
		}
	})
	t.Run("numbers begin anew", func(t *testing.T) {
		t.Parallel()
		calm, other := newCalm(t)
		reset := func(how string) {
			calm.sql(how)
			if err := other.park(inLane("k1")).Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		reset("select 1")
		calm.sql("delete from inbox_parked")
		inboxpgx.ReadCalm(calm.store, time.Hour)
		calm.handle(inLane("k2"))
		calm.isCalm(true)
		reset("truncate inbox_parked restart identity")
		if e := calm.handle(inLane("k1")); e.Outcome != inbox.WasParked {
			t.Errorf("outcome %q, want parked", e.Outcome)
		}
	})
	t.Run("a horizon rises without a purge", func(t *testing.T) {
		t.Parallel()
		calm, other := newCalm(t)
		c := inLane("k1")
		c.Position, c.Retention = broker.At(9), time.Microsecond
		calm.handle(c)
		elsewhere := inLane("k1")
		elsewhere.Source = "orders/4"
		if e := other.handle(elsewhere); !e.Claimed() {
			t.Fatalf("a message whose key has expired: %+v", e)
		}
		calm.isCalm(true)
		calm.sql("delete from inbox where message_key = 'k1'")
		if e := calm.handle(c); e.Behind == nil {
			t.Errorf("a message that was handled: %+v, want one behind the horizon", e)
		}
	})
}

// Nobody waits for a locked table longer than for a key.
func TestCalmLocked(t *testing.T) {
	t.Parallel()
	calm, other := newCalm(t)
	tx, err := other.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()
	if _, err := tx.Exec(t.Context(), "lock table inbox_parked in access exclusive mode"); err != nil {
		t.Fatal(err)
	}
	inboxpgx.ReadCalm(calm.store, 0)
	_, err = calm.store.Begin(t.Context(), []inbox.Claim{inLane("k1")}, inbox.BeginOptions{LockTimeout: 200 * time.Millisecond})
	if !errors.Is(err, inbox.ErrInFlight) {
		t.Errorf("Begin: %v, want ErrInFlight", err)
	}
}

// As long as somebody may have drawn a number and not committed, nothing is relied on.
func TestCalmWaitsForOthers(t *testing.T) {
	t.Parallel()
	calm, other := newCalm(t)
	open := other.park(inLane("k1"))
	inboxpgx.ReadCalm(calm.store, 0)
	calm.handle(inLane("k2"))
	calm.isCalm(false)
	if err := open.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if e := calm.handle(inLane("k3")); !e.Held {
		t.Errorf("a message behind a parked one: %+v, want one that is held", e)
	}
	calm.isCalm(true) // The lane is known to be held.
	if e := calm.handle(inLane("k1")); e.Outcome != inbox.WasParked {
		t.Errorf("outcome %q, want parked", e.Outcome)
	}
}

// Where changes could go unseen, every message looks.
func TestCalmNeedsSequences(t *testing.T) {
	t.Parallel()
	read := func(t *testing.T, r *rig) {
		t.Helper()
		inboxpgx.ReadCalm(r.store, 0)
		r.handle(inLane("meets the partition"))
		r.handle(inLane("reads it"))
	}
	t.Run("numbers in advance", func(t *testing.T) {
		t.Parallel()
		r := newPlain(t, nil)
		r.sql("alter sequence inbox_parked_id_seq cache 10")
		read(t, r)
		r.isCalm(false)
	})
	t.Run("may not read them", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
		role := lesserRole(t, db)
		pool := db.Pool(t, func(c *pgxpool.Config) { plainly(c); c.ConnConfig.User = role })
		r := &rig{t, db, pool, pgxharness.NewStore(t, pool, "")}
		read(t, r)
		r.isCalm(false)
		(&rig{t, db, db.Pool(t, nil), nil}).sql("grant select on inbox_parked_id_seq, inbox_marks_id_seq to " + role)
		read(t, r)
		r.isCalm(true)
	})
	t.Run("some sessions may not", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
		role := lesserRole(t, db)
		var sessions atomic.Int64
		pool := db.Pool(t, func(c *pgxpool.Config) {
			plainly(c)
			c.MaxConns = 2
			c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
				if sessions.Add(1)%2 == 0 {
					c.User = role
				}
				return nil
			}
		})
		r := &rig{t, db, pool, pgxharness.NewStore(t, pool, "")}
		for i := range 10 {
			if i == 3 {
				inboxpgx.ReadCalm(r.store, 0)
			}
			a, b := r.begin(fmt.Sprint("a", i)), r.begin(fmt.Sprint("b", i))
			err := errors.Join(a.Finish(t.Context(), 0, true, nil), b.Finish(t.Context(), 0, true, nil), a.Commit(t.Context()), b.Commit(t.Context()))
			if err != nil {
				t.Fatal(err)
			}
		}
	})
	t.Run("odd names", func(t *testing.T) {
		t.Parallel()
		r := newPlain(t, nil)
		odd := r.db.Schema + `'s "own"`
		name := pgx.Identifier{odd}.Sanitize()
		r.sql("alter schema " + r.db.Schema + " rename to " + name)
		t.Cleanup(func() {
			if _, err := r.pool.Exec(context.WithoutCancel(t.Context()), "alter schema "+name+" rename to "+r.db.Schema); err != nil {
				t.Error(err)
			}
		})
		store, err := inboxpgx.NewWithConfig(r.pool, &inboxpgx.Config{Schema: odd})
		if err != nil {
			t.Fatal(err)
		}
		r.store = store
		read(t, r)
		r.isCalm(true)
	})
}

// lesserRole is a role that may use the tables and nothing else.
func lesserRole(t *testing.T, db pgtest.DB) string {
	t.Helper()
	role, run := newRole(t, db)
	run(t.Context(), "grant select, insert, update, delete on all tables in schema "+db.Schema+" to {role}")
	return role
}
