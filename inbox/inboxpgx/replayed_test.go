package inboxpgx_test

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/pgxharness"
)

// A batch that looks like a replay is read before it is claimed. What is not a replay
// after all is found out.
func TestReadFirst(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		before string // what happens to the rows, which are all done
		keys   []string
		change func(cs []driver.Claim)
		want   []inbox.Outcome
		err    error
	}{
		{name: "replays", keys: []string{"b", "a"}, want: []inbox.Outcome{inbox.Replay, inbox.Replay}},
		{name: "one replay", keys: []string{"b"}, want: []inbox.Outcome{inbox.Replay}},
		{name: "nothing to compare", keys: []string{"a"}, change: func(cs []driver.Claim) { cs[0].Fingerprint = nil }, want: []inbox.Outcome{inbox.Replay}},
		{name: "a new one among them", keys: []string{"a", "new", "b"}, want: []inbox.Outcome{inbox.Replay, inbox.FirstAttempt, inbox.Replay}},
		{
			name: "another body", keys: []string{"a", "b"}, change: func(cs []driver.Claim) { cs[1].Fingerprint = []byte("other") },
			want: []inbox.Outcome{inbox.Replay, inbox.Conflict},
		},
		{
			name: "past its window", before: "update inbox set expires_at = clock_timestamp() where message_key = 'a'",
			keys: []string{"a", "b"}, want: []inbox.Outcome{inbox.FirstAttempt, inbox.Replay},
		},
		{
			name: "alone past its window", before: "update inbox set expires_at = clock_timestamp() where message_key = 'a'",
			keys: []string{"a"}, want: []inbox.Outcome{inbox.FirstAttempt},
		},
		{
			name: "kept for ever", before: "update inbox set expires_at = null",
			keys: []string{"a", "b"}, want: []inbox.Outcome{inbox.Replay, inbox.Replay},
		},
		{
			name: "leased", before: "update inbox set status = 'processing', lease_until = clock_timestamp() + interval '1 hour' where message_key = 'a'",
			keys: []string{"a", "b"}, err: inbox.ErrInFlight,
		},
		{name: "of another tenant", keys: []string{"a"}, change: func(cs []driver.Claim) { cs[0].Tenant = "t" }, want: []inbox.Outcome{inbox.FirstAttempt}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, 0)
			inboxpgx.ReadFirst(r.store)
			done := []string{"a", "b"}
			b := r.begin(done...)
			if err := runAll(r, b, done, []byte("result")); err != nil {
				t.Fatal(err)
			}
			if err := b.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
			if c.before != "" {
				r.sql(c.before)
			}
			cs := claims(c.keys...)
			if c.change != nil {
				c.change(cs)
			}
			b, err := r.store.Begin(t.Context(), cs, driver.BeginOptions{LockTimeout: time.Second, Brief: true})
			if !errors.Is(err, c.err) {
				t.Fatalf("Begin = %v, want %v", err, c.err)
			}
			if err != nil {
				return
			}
			t.Cleanup(b.Abort)
			for i, e := range b.Entries() {
				if e.Outcome != c.want[i] {
					t.Errorf("%s: outcome %q, want %q", c.keys[i], e.Outcome, c.want[i])
				}
				switch e.Outcome {
				case inbox.Conflict:
					if string(e.Stored.Result) != "result" {
						t.Errorf("%s: a conflict has its record whole, this has the result %q", c.keys[i], e.Stored.Result)
					}
				case inbox.Replay:
					s := e.Stored
					if s.Key != cs[i].Key || s.Status != inbox.StatusDone || string(s.Fingerprint) != "fp" || time.Since(s.ProcessedAt).Abs() > time.Hour {
						t.Errorf("%s: stored %+v", c.keys[i], s)
					}
				}
			}
			if err := b.Commit(t.Context()); err != nil {
				t.Errorf("Commit = %v", err)
			}
			if n := r.pool.Stat().AcquiredConns(); n != 0 {
				t.Errorf("%d connections are not given back", n)
			}
		})
	}
}

// What is read first has the time limits of a claim, and leaves no setting behind.
func TestReadFirstIsBounded(t *testing.T) {
	t.Parallel()
	r := newRig(t, 0)
	one := r.db.Pool(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	store := pgxharness.NewStore(t, one, "")
	inboxpgx.ReadFirst(store)
	begin := func() error {
		b, err := store.Begin(t.Context(), claims("a"), driver.BeginOptions{LockTimeout: 100 * time.Millisecond, Brief: true})
		if err != nil {
			return err
		}
		defer b.Abort()
		if b.Entries()[0].Claimed() {
			err = runAll(r, b, []string{"a"}, nil)
		}
		return errors.Join(err, b.Commit(t.Context()))
	}
	for range 2 { // The second one is a replay; then all statements are prepared.
		if err := begin(); err != nil {
			t.Fatal(err)
		}
	}
	err := pgx.BeginFunc(t.Context(), r.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(t.Context(), "lock table inbox in access exclusive mode"); err != nil {
			return err
		}
		if err := begin(); !errors.Is(err, inbox.ErrInFlight) {
			t.Errorf("Begin beside a locked table = %v, want %v", err, inbox.ErrInFlight)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var changed int
	if err := one.QueryRow(t.Context(), `select count(*) from pg_settings where setting <> reset_val
and name in ('lock_timeout', 'statement_timeout', 'enable_seqscan', 'enable_hashjoin', 'enable_mergejoin', 'plan_cache_mode')`).Scan(&changed); err != nil || changed != 0 {
		t.Errorf("%d settings are changed (%v)", changed, err)
	}
}
