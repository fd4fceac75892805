package inboxpgx_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/pgxharness"
)

// A step reads no more than it deletes, although many rows expire at the same moment
// and the planner knows nothing of it; and an idle step reads next to nothing of the
// rows that are within their window.
func TestPurgeReadsWhatItDeletes(t *testing.T) {
	t.Parallel()
	db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	pool := db.Pool(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	r := &rig{t, db, pool, pgxharness.NewStore(t, pool, "")}
	const rows, limit = 20_000, 100
	r.sql("alter table inbox set (autovacuum_enabled = off)")
	insert := func(name, expires string) {
		r.sql(fmt.Sprintf("insert into inbox (consumer, message_key, source, position, expires_at) "+
			"select 'billing', '%s' || i, 'orders', i, %s from generate_series(1, %d) i", name, expires, rows))
	}
	insert("within", "now() + i * interval '1 hour'")
	read := func() int {
		r.sql("select pg_stat_force_next_flush()")
		return r.count("select idx_tup_read from pg_stat_user_indexes where relid = 'inbox'::regclass and indexrelname = 'inbox_expiry'")
	}
	step := func() (driver.PurgeStep, int) {
		before := read()
		s, err := r.store.Purge(t.Context(), driver.PurgeRequest{Limit: limit})
		if err != nil {
			t.Fatal(err)
		}
		return s, read() - before
	}
	for range 2 {
		if s, n := step(); s.Left || s.Wait < time.Minute || n > 20 {
			t.Errorf("an idle step has read %d entries: %+v", n, s)
		}
	}
	insert("past", "now() - interval '1 minute'")
	if s, n := step(); s.Marked != rows || n > 3*rows {
		t.Fatalf("the first step has read %d entries: %+v", n, s)
	}
	step() // Sees the mark.
	for range 3 {
		if s, n := step(); s.Deleted != limit || n > rows/10 {
			t.Errorf("a step that deletes has read %d entries: %+v", n, s)
		}
	}
}
