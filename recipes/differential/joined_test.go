package differential_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"testing"
)

var errFirstAttempt = errors.New("the first attempt fails after its writes")

// Each repository leaves the same rows on the pool as on JoinedDB, where every message fails once and arrives again.
func TestJoinedRepositories(t *testing.T) {
	t.Parallel()
	onEachTarget(t, func(t *testing.T, d *target) {
		if d.pgx {
			return
		}
		for i, r := range slices.Concat(gormRepositories, libraryRepositories, driverRepositories) {
			if r.on != nil && !r.on(d) {
				continue
			}
			t.Run(r.name, func(t *testing.T) {
				want := onThePool(t, d, r)
				entry := owningEntries[(i+len(d.name)+int(d.level))%len(owningEntries)]
				if got := joinedThrough(t, d, r, entry); got != want || want == (rows{}) {
					t.Errorf("%s: %+v; on the pool: %+v", entry, got, want)
				}
			})
		}
	})
}

var joinedNumbers = []int{0, 1, 2}

func onThePool(t *testing.T, d *target, r repository) rows {
	t.Helper()
	d.reset(t)
	save := r.open(t, d, d.openDB(t))
	for _, n := range joinedNumbers {
		must(t, save(t.Context(), n))
	}
	got, _, _ := d.read(t)
	return got
}

func joinedThrough(t *testing.T, d *target, r repository, entry string) rows {
	t.Helper()
	d.reset(t)
	s := newSQLService(t, d, nil, 0)
	pool := s.newRun(nil).db
	pool.SetMaxOpenConns(2)
	store := d.newSQLStore(t, pool) // The handlers have another one.
	joined := store.JoinedDB(nil)
	defer joined.Close()
	save := r.open(t, d, joined)
	var attempted sync.Map
	s.handler = func(r *run) error {
		if err := save(r.ctx, r.n); err != nil {
			return err
		}
		if _, again := attempted.LoadOrStore(r.n, true); !again {
			return errFirstAttempt
		}
		return nil
	}
	_ = deliver(t, s, entry, joinedNumbers...) // Only Run retries by itself.
	for range 2 {
		must(t, deliver(t, s, entry, joinedNumbers...))
	}
	got, _, _ := d.read(t)
	return got
}

// repository is code that holds a *sql.DB.
type repository struct {
	name string
	on   func(d *target) bool // nil means everywhere
	open opener
}

type (
	opener   = func(t *testing.T, d *target, db *sql.DB) saveFunc
	saveFunc = func(ctx context.Context, n int) error
)

// using combines the start of a library with its use.
func using[Client any](open func(*testing.T, *target, *sql.DB) Client, save func(context.Context, Client, int) error) opener {
	return func(t *testing.T, d *target, db *sql.DB) saveFunc {
		t.Helper()
		client := open(t, d, db)
		return func(ctx context.Context, n int) error { return save(ctx, client, n) }
	}
}
