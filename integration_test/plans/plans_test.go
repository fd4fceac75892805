// Package plans_test checks that the cost of a message depends neither on the size of the tables nor on their statistics.
package plans_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// grownRows is how many rows of each kind the tables get after the plans were made.
const grownRows = 4000

var growingTables = []string{"inbox", "inbox_parked", "inbox_steps", "inbox_starts", "inbox_replays", "inbox_outbox", "inbox_scheduled", "inbox_called_keys"}

// database has the inbox's tables, and a store with one connection.
type database struct {
	admin *sql.DB
	// words replaces the upper-case words in the statements of grow.
	words   *strings.Replacer
	series  func(rows int) string // a table with the column n
	analyze string                // precedes a table's name
	rounds  int                   // of the workload, until the server keeps its plans

	hasSnapshots bool
	keyPadding   int

	runWorkload func(d *database)
	// expensive describes the statements since its last call that have read too much.
	expensive func() []string
}

// history is what has happened to the tables when the plans are made.
type history struct {
	name              string
	rows              int
	deleted, analyzed bool
	// kept means that an open transaction keeps the deleted rows, on the servers that have snapshots.
	kept bool
	// shortKeys leaves the unique indexes as low as the others, so that the planner finds them as cheap.
	shortKeys bool
}

var histories = []history{
	{name: "new"},
	{name: "analyzed empty", analyzed: true},
	{name: "one row of each kind", rows: 1, analyzed: true},
	{name: "small", rows: 30, analyzed: true},
	{name: "drained", rows: 500, deleted: true, analyzed: true},
	{name: "drained under an open transaction", rows: 1000, deleted: true, analyzed: true, kept: true, shortKeys: true},
}

// quadratic marks a plan that looks a list of keys up once for each row. That is slow even in a small table.
const quadratic = "quadratic"

// isKnownLimit has the statements that have to read a backlog, and the cases for which docs/performance.md asks for ANALYZE.
func (h history) isKnownLimit(problem string) bool {
	// Cancel cannot change the settings of its caller's transaction. Both indexes have the tenant, and seem empty.
	cancelsByPrimaryKey := strings.Contains(problem, "inbox_scheduled_pkey") && strings.Contains(problem, "message_id = $2")
	// SQLite expects 25 ids in a list, and has no hint that forces a look-up by rowid.
	scansForIDs := strings.HasPrefix(problem, "full scan") && strings.Contains(problem, "id in (select")
	// The relay limits the time that it spends on these counts.
	countsBacklog := strings.Contains(problem, "group by destination") || strings.Contains(problem, "countBacklog")
	// A process does this at its start.
	checksSequences := strings.Contains(problem, "max(id)")
	if countsBacklog || checksSequences {
		return true
	}
	if h.deleted {
		return cancelsByPrimaryKey
	}
	return h.rows > 0 && scansForIDs
}

func TestStaleStatistics(t *testing.T) {
	t.Parallel()
	for name, variable := range map[string]string{"15": pgtest.Postgres, "19": pgtest.Postgres19} {
		for _, client := range []string{"inboxpgx", "stdlib", "pq", "inboxpgx serializable", "stdlib serializable"} {
			t.Run("PostgreSQL "+name+"/"+client, func(t *testing.T) {
				t.Parallel()
				if client != "inboxpgx" && client != "stdlib" {
					testenv.FullOnly(t)
				}
				afterEachHistory(t, func(t *testing.T, check func()) database {
					return openPostgres(t, pgtest.URL(t, variable), client, check)
				})
			})
		}
	}
	t.Run("MySQL", func(t *testing.T) {
		t.Parallel()
		mysqltest.Each(t, func(t *testing.T, server string) {
			afterEachHistory(t, func(t *testing.T, check func()) database { return openMySQL(t, server, check) })
		})
	})
	t.Run("SQLite", func(t *testing.T) {
		t.Parallel()
		afterEachHistory(t, openSQLite)
	})
}

func afterEachHistory(t *testing.T, open func(t *testing.T, check func()) database) {
	for _, h := range histories {
		t.Run(h.name, func(t *testing.T) {
			if testing.Short() && h.rows != 1 {
				t.Skip("-short runs one history")
			}
			var d database
			var hasGrown bool
			reported := map[string]bool{}
			d = open(t, func() {
				for _, problem := range d.expensive() {
					matters := hasGrown || strings.Contains(problem, quadratic)
					if matters && !reported[problem] && !h.isKnownLimit(problem) {
						reported[problem] = true
						t.Error(problem)
					}
				}
			})
			if !h.shortKeys {
				d.keyPadding = 100
			}
			d.live(t, h)
			for range d.rounds {
				d.runWorkload(&d)
			}
			d.grow(t, "late", grownRows)
			hasGrown = true
			d.runWorkload(&d)
		})
	}
}

func (d *database) exec(t *testing.T, statement string) {
	t.Helper()
	_, err := d.admin.ExecContext(t.Context(), statement)
	must(t, err)
}

func (d *database) live(t *testing.T, h history) {
	if h.rows > 0 {
		d.grow(t, "early", h.rows)
	}
	if h.kept && d.hasSnapshots {
		tx, err := d.admin.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		must(t, err)
		t.Cleanup(func() { _ = tx.Rollback() })
		must(t, tx.QueryRowContext(t.Context(), "select count(*) from inbox_schema").Scan(new(int)))
	}
	for _, table := range growingTables {
		if h.deleted {
			d.exec(t, "delete from "+table)
		}
		if h.analyzed {
			d.exec(t, d.analyze+" "+table)
		}
	}
}

// grow adds rows of each kind. With long keys, reading a whole index takes many pages.
func (d *database) grow(t *testing.T, prefix string, rows int) {
	const parked = "inbox_parked (consumer, message_key, reason, parked_at, updated_at, lane, state, next_attempt_at, copy_at) select 'billing', KEY, '', PAST, PAST, "
	for kind, insert := range []string{
		"inbox (consumer, message_key, processed_at, expires_at) select 'billing', KEY, PAST, FUTURE",
		parked + "cast('' as BYTES), 'retry', PAST, null",
		parked + "cast('' as BYTES), 'retry', FUTURE, null",
		parked + "cast(KEY as BYTES), 'retry', PAST, null",
		parked + "cast('long' as BYTES), 'waiting', NEVER, null",
		parked + "cast(KEY as BYTES), 'dead', null, PAST",
		"inbox_steps (consumer, message_key, step, status, started_at) select 'billing', KEY, 'charge', 'done', PAST",
		"inbox_called_keys (consumer, key_hash, expires_at) select KEY, 'hash', FUTURE",
		"inbox_called_keys (consumer, key_hash, expires_at) select KEY, 'expired', PAST",
		"inbox_starts (consumer, message_key, updated_at) select 'billing', KEY, PAST",
		"inbox_replays (consumer, message_key, handled_at, replays, last_at) select 'billing', KEY, PAST, 1, PAST",
		"inbox_outbox (destination, lane, message_id, created_at) select 'orders', n, KEY, PAST",
		"inbox_outbox (destination, lane, message_id, created_at, attempts, retry_at) select 'orders', 1000000 + n, KEY, PAST, 1, FUTURE",
		"inbox_scheduled (destination, lane, message_id, created_at, due_at) select 'orders', n, KEY, PAST, PAST",
	} {
		key := fmt.Sprintf("concat('%s%d-', n, '-%s')", prefix, kind, strings.Repeat("0", d.keyPadding))
		d.exec(t, "insert into "+d.words.Replace(strings.ReplaceAll(insert, "KEY", key))+" from "+d.series(rows))
	}
}

// wordsWithIntegerTimes is database.words for times in microseconds.
func wordsWithIntegerTimes(bytes string) *strings.Replacer {
	return strings.NewReplacer("HELD", "1000000", "PAST", "n", "FUTURE", "4000000000000000", "NEVER", "9223372036854775807", "BYTES", bytes)
}
