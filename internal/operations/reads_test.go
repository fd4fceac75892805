package operations_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/pipeline"
)

// largeRows is the size of each table with a row per key.
const largeRows = 80_000

// readCase is a call whose reads are counted. Its name begins with that of the method.
type readCase struct {
	name string
	call func(ctx context.Context) error
}

// readsManyRows has the methods that are not about one key, with what they read.
var readsManyRows = map[string]string{
	"HasTenants":      "it visits each tenant until it finds a key",
	"FindJobs":        "all jobs and parked messages, until its deadline",
	"ListTimers":      "all timers",
	"PendingTimer":    "what FindJobs reads, if the timer is missing",
	"CancelTimer":     "what PendingTimer reads",
	"RunTimer":        "what PendingTimer reads",
	"Activity":        "up to ReadLimit keys, see TestSummariesOfLargeTables",
	"Summary":         "up to ReadLimit rows of each backlog",
	"Failures":        "up to ReadLimit parked messages",
	"Findings":        "up to ReadLimit parked messages",
	"Stats":           "all keys, or a sample",
	"StartReplay":     "the stored actions that have no key",
	"CheckReplay":     "small tables, and what CheckConsumer reads",
	"OpenCalls":       "all steps",
	"UnfinishedCalls": "all steps or all keys",
	"Repair":          "the keys of a repair",
	"Repairs":         "the keys of a repair",
	"FailedKeys":      "the keys of a repair",
	"RunRepair":       "the keys of a repair",
	"CancelRepair":    "the keys of a repair",
	"UndoneKeys":      "all stored actions",
	"Notices":         "all notices",
	"ResetHorizon":    "the keys that it changes have no index",
	"RenameConsumer":  "the keys that it changes have no index",
}

func errorOf[T any](_ T, err error) error { return err }

// keyCases work on the key of an order. scope is what the operator says about its tenant and consumer.
func keyCases(r rig, scope inbox.Key, order int) []readCase {
	id := fmt.Sprint(order)
	tenant, consumer := scope.Tenant, scope.Consumer
	one := func(n int, err error) error {
		if err == nil && n != 1 {
			return fmt.Errorf("%d rows, want 1", n)
		}
		return err
	}
	history := func(key string) func(context.Context) error {
		return func(ctx context.Context) error {
			return errorOf(r.History(ctx, operations.KeyFilter{Tenant: tenant, Consumer: consumer, MessageKey: key}))
		}
	}
	parked := driver.ParkedFilter{Tenant: tenant, Consumer: consumer, MessageKey: id + "|paid", State: driver.ParkedDead}
	retry := operations.BulkRequest{Action: operations.Retry, Filter: parked, Limit: 5}
	exact := driver.EraseRequest{Tenant: tenant, Consumer: consumer, MessageKey: id + "|paid", Limit: 500}
	prefix := driver.EraseRequest{Tenant: tenant, Consumer: consumer, MessageKey: id, Prefix: true, Keys: true, Limit: 500}
	return []readCase{
		{"History", history(id + "|paid")},
		{"History of an unknown key", history("unknown")},
		{"Search", func(ctx context.Context) error {
			found, err := r.Search(ctx, operations.SearchRequest{Tenant: tenant, Consumer: consumer, Text: id, Match: operations.MatchNear})
			return one(len(found.Keys), err)
		}},
		{"Search for an event id", func(ctx context.Context) error {
			found, err := r.Search(ctx, operations.SearchRequest{Tenant: tenant, Text: "evt_" + id})
			return one(len(found.Keys), err)
		}},
		{"Actions", func(ctx context.Context) error {
			all, err := r.Actions(ctx, operations.ActionFilter{Key: key(consumer, tenant, id+"|paid")})
			return one(len(all), err)
		}},
		{"ListParked", func(ctx context.Context) error { return errorOf(r.ListParked(ctx, parked)) }},
		{"GroupParked", func(ctx context.Context) error { return errorOf(r.GroupParked(ctx, parked)) }},
		{"FailuresOf", func(ctx context.Context) error { return errorOf(r.FailuresOf(ctx, parked)) }},
		{"Preview", func(ctx context.Context) error { return errorOf(r.Preview(ctx, retry)) }},
		{"Estimate", func(ctx context.Context) error { return one(r.Estimate(ctx, retry)) }},
		{"Apply", func(ctx context.Context) error {
			done, err := r.Apply(ctx, retry)
			return one(done.Count, err)
		}},
		{"Resolve", func(ctx context.Context) error {
			return errorOf(r.Resolve(ctx, operations.KeyFilter{Tenant: tenant, Consumer: consumer, MessageKey: "open"}, "charge", pipeline.Outcome{}))
		}},
		{"CountErasable", func(ctx context.Context) error { return errorOf(r.CountErasable(ctx, exact)) }},
		{"CountErasable by prefix", func(ctx context.Context) error { return errorOf(r.CountErasable(ctx, prefix)) }},
		{"Erase", func(ctx context.Context) error {
			done, err := r.Erase(ctx, exact)
			return one(done.Results, err)
		}},
		{"EraseAll by prefix, with the keys", func(ctx context.Context) error {
			done, err := r.EraseAll(ctx, prefix, nil)
			return one(done.Keys, err)
		}},
	}
}

// otherCases name their rows exactly, or need none of the large tables.
func otherCases(r rig, tenant string) []readCase {
	open, outbox := key("billing", tenant, "open"), operations.OutboxRequest{All: true}
	return []readCase{
		{"Steps", func(ctx context.Context) error { return errorOf(r.Steps(ctx, open)) }},
		{"ResolveRun", func(ctx context.Context) error { return errorOf(r.ResolveRun(ctx, open, "charge", pipeline.Outcome{})) }},
		{"Undo", func(ctx context.Context) error {
			return errorOf(r.Undo(ctx, operations.UndoRequest{Consumer: "billing", Tenant: tenant, MessageKeys: []string{"900|paid"}}))
		}},
		{"DraftRepair of a recent period", func(ctx context.Context) error {
			return errorOf(r.proposeHandled(ctx, r.ago(-10*time.Minute), r.ago(-time.Hour)))
		}},
		{"KeyStatuses", func(ctx context.Context) error {
			return errorOf(r.KeyStatuses(ctx, []inbox.Key{key("billing", tenant, "902|paid"), key("billing", tenant, "unknown")}))
		}},
		{"GetParked", func(ctx context.Context) error { return errorOf(r.GetParked(ctx, 1000)) }},
		{"Correct", func(ctx context.Context) error {
			p, err := r.GetParked(ctx, 1000)
			if err != nil {
				return err
			}
			return r.As("jo", "").Correct(ctx, p, []byte("{}"))
		}},
		{"CorrectAndLocate", func(ctx context.Context) error {
			p, err := r.GetParked(ctx, 1001)
			if err != nil {
				return err
			}
			return errorOf(r.As("jo", "").CorrectAndLocate(ctx, p, []byte("{}")))
		}},
		{"ParkedKeys", func(ctx context.Context) error { return errorOf(r.ParkedKeys(ctx, []int64{1000, 2000})) }},
		{"RunBlocker", func(ctx context.Context) error { return errorOf(r.RunBlocker(ctx, open)) }},
		{"Apply by id", func(ctx context.Context) error {
			return errorOf(r.Apply(ctx, operations.BulkRequest{Action: operations.Discard, Note: "test", IDs: []int64{1000}}))
		}},
		{"CheckConsumer", func(ctx context.Context) error {
			if err := r.CheckConsumer(ctx, "misspelled"); !errors.Is(err, inbox.ErrNotFound) {
				return errors.Join(err, errors.New("want ErrNotFound"))
			}
			return nil
		}},
		{"Actions, folded", func(ctx context.Context) error {
			return errorOf(r.Actions(ctx, operations.ActionFilter{Limit: 10, Fold: true}))
		}},
		{"Actions, the first page", func(ctx context.Context) error { return errorOf(r.Actions(ctx, operations.ActionFilter{Limit: 10})) }},
		{"Check", r.Check},
		{"IsKeyedJob", func(ctx context.Context) error { return errorOf(r.IsKeyedJob(ctx, "billing")) }},
		{"Now", func(ctx context.Context) error { return errorOf(r.Now(ctx)) }},
		{"Consumers", func(ctx context.Context) error { return errorOf(r.Consumers(ctx)) }},
		{"Schedules", func(ctx context.Context) error { return errorOf(r.Schedules(ctx, "")) }},
		{"Expired", func(ctx context.Context) error { return errorOf(r.Expired(ctx)) }},
		{"KeptExpired", func(ctx context.Context) error { return errorOf(r.KeptExpired(ctx)) }},
		{"Horizons", func(ctx context.Context) error { return errorOf(r.Horizons(ctx, "")) }},
		{"Instances", func(ctx context.Context) error { return errorOf(r.Instances(ctx, "")) }},
		{"States", func(ctx context.Context) error { return errorOf(r.States(ctx)) }},
		{"Pause", func(ctx context.Context) error { return errorOf(r.Pause(ctx, "billing", 0, "")) }},
		{"Resume", func(ctx context.Context) error { return errorOf(r.Resume(ctx, "billing")) }},
		{"RetireConsumer", func(ctx context.Context) error { return errorOf(r.RetireConsumer(ctx, "hooks")) }},
		{"DismissLosses", func(ctx context.Context) error { return errorOf(r.DismissLosses(ctx, "billing")) }},
		{"GetNotice", func(ctx context.Context) error { return errorOf(r.GetNotice(ctx, "n1")) }},
		{"DismissNotice", func(ctx context.Context) error { return errorOf(r.DismissNotice(ctx, "n1")) }},
		{"PauseOutbox", func(ctx context.Context) error {
			_, _, err := r.PauseOutbox(ctx, "mail", 0, "")
			return err
		}},
		{"ResumeOutbox", func(ctx context.Context) error { return errorOf(r.ResumeOutbox(ctx, "mail")) }},
		{"CountOutbox", func(ctx context.Context) error { return errorOf(r.CountOutbox(ctx)) }},
		{"ListOutbox", func(ctx context.Context) error { return errorOf(r.ListOutbox(ctx, outbox.Filter, 10)) }},
		{"ReadOutbox", func(ctx context.Context) error { return errorOf(r.ReadOutbox(ctx, outbox.Filter, 10)) }},
		{"RetryOutbox", func(ctx context.Context) error { return errorOf(r.RetryOutbox(ctx, outbox)) }},
		{"DiscardOutbox", func(ctx context.Context) error { return errorOf(r.DiscardOutbox(ctx, outbox)) }},
	}
}

func TestReadCasesCoverEveryMethod(t *testing.T) {
	t.Parallel()
	covered := map[string]bool{"As": true}
	for _, c := range append(keyCases(rig{}, inbox.Key{}, 0), otherCases(rig{}, "")...) {
		covered[strings.Fields(c.name)[0]] = true
	}
	for method := range reflect.TypeFor[*operations.Admin]().Methods() {
		if !covered[method.Name] && readsManyRows[method.Name] == "" {
			t.Errorf("%s needs a readCase, or an entry in readsManyRows", method.Name)
		}
	}
}

// The databases' own counters say how much each call has read, so this also covers plans that they have cached.
func TestNoCallReadsAWholeTable(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	for name, open := range map[string]func(*testing.T) rig{"SQLite": onSQLite, "MySQL": onMySQL, "PostgreSQL": onPostgresSession} {
		for tenant, tenantSQL := range map[string]string{"": `''`, "t0": `'t' || (n % 2)`} {
			t.Run(name+"/tenant="+tenant, func(t *testing.T) {
				t.Parallel()
				r := open(t)
				r.db.SetMaxOpenConns(1) // The counters are the session's.
				r.fillLarge(t, tenant, tenantSQL)
				scan := r.reads(t, readCase{"scan", func(ctx context.Context) error {
					return r.db.QueryRowContext(ctx, "select sum(starts) from inbox_starts").Scan(new(int))
				}})
				check := func(scope inbox.Key, cases []readCase) {
					for _, c := range cases {
						if n := r.reads(t, c); n >= scan/3 {
							t.Errorf("%s with %+v has %d reads; a scan of the smallest table has %d", c.name, scope, n, scan)
						}
					}
				}
				for i, scope := range []inbox.Key{{}, {Consumer: "billing"}, {Tenant: tenant}, {Tenant: tenant, Consumer: "billing"}} {
					check(scope, keyCases(r, scope, 2+2*i))
				}
				check(inbox.Key{}, otherCases(r, tenant))
			})
		}
	}
}

// fillLarge gives the keys 1|paid and so on a row in each table, and adds as many webhooks. The even ones belong to tenant.
func (r rig) fillLarge(t *testing.T, tenant, tenantSQL string) {
	t.Helper()
	past, future := r.timeSQL("-3600000000"), r.timeSQL("86400000000 + n")
	padding := "'" + strings.Repeat("x", 150) + "'" // Pages are counted, so rows need their real size.
	for _, table := range [][3]string{
		{"inbox", "result, processed_at, expires_at, worker", "'{}', " + past + ", " + future},
		{"inbox_parked", "state, reason, parked_at, updated_at, worker", "'dead', 'permanent error', " + past + ", " + past},
		{"inbox_steps", "step, status, started_at, error", "'charge', 'done', " + past},
		{"inbox_replays", "handled_at, replays, last_at, source", past + ", 1, " + past},
		{"inbox_starts", "updated_at, worker", past},
		{"inbox_actions", "acted_at, expires_at, actor, action, note, detail, destination, error", past + ", " + future + ", 'jo', 'retry', '', '', ''"},
	} {
		r.series(t, largeRows, fmt.Sprintf(`insert into %s (tenant, consumer, message_key, %s) select %s, 'billing', n || '|paid', %s, %s from series`,
			table[0], table[1], tenantSQL, table[2], padding))
		if table[0] == "inbox" {
			r.series(t, largeRows, `insert into inbox (tenant, consumer, message_key, processed_at, worker)
select `+tenantSQL+`, 'hooks', '/hook' || (n % 3) || '|evt_' || n, `+past+`, `+padding+` from series`)
		}
		analyze := "analyze "
		if r.mysql {
			analyze += "table "
		}
		if !r.sqlite { // There nothing does it by itself.
			noError(t, errorOf(r.db.ExecContext(t.Context(), analyze+table[0])))
		}
	}
	r.register(t, "billing", day)
	r.insert(t, "inbox_consumers", "consumer, key_definition, first_seen_at, last_seen_at", "hooks", "header:ackafter-endpoint,ackafter-event;v1", r.start, r.start)
	r.insert(t, "inbox_outbox", "destination, lane, message_id, created_at, attempts, retry_at", "mail", 1, "m", r.start, 1, r.start)
	r.insertKey(t, key("billing", tenant, "open"), inbox.StatusProcessing, r.ago(time.Hour), r.ago(-day))
	r.insert(t, "inbox_steps", "tenant, consumer, message_key, step, kind, status, started_at", tenant, "billing", "open", "charge", "call", "started", r.start)
	r.insert(t, "inbox_notices", "id, consumer, step, correlation_id, started_at", "n1", "billing", "charge", "c1", r.start)
}

// reads returns what a call adds to readCounter.
func (r rig) reads(t *testing.T, c readCase) int {
	t.Helper()
	runtime.LockOSThread() // SQLite reads its file on the calling thread.
	defer runtime.UnlockOSThread()
	before := r.readCounter(t)
	if err := c.call(t.Context()); err != nil {
		t.Errorf("%s: %v", c.name, err)
	}
	return r.readCounter(t) - before
}

// readCounter returns the rows that MySQL has read, PostgreSQL's pages or SQLite's bytes. PostgreSQL's count of rows would omit the
// index entries that a scan passes over.
func (r rig) readCounter(t *testing.T) (total int) {
	t.Helper()
	conn, err := r.db.Conn(t.Context())
	noError(t, err)
	defer conn.Close()
	switch {
	case r.sqlite:
		noError(t, errorOf(conn.ExecContext(t.Context(), `pragma shrink_memory`))) // It empties the cache.
		counters, err := os.ReadFile("/proc/thread-self/io")
		if err != nil {
			t.Skip("SQLite's reads cannot be counted:", err)
		}
		noError(t, errorOf(fmt.Sscanf(string(counters), "rchar: %d", &total)))
		return total
	case r.mysql:
		return sumOfCounters(t, conn, `show session status where variable_name like 'Handler_read%' or variable_name = 'Handler_icp_attempts'`)
	}
	noError(t, errorOf(conn.ExecContext(t.Context(), `select pg_stat_force_next_flush()`)))
	return sumOfCounters(t, conn, `select relname, pg_stat_get_blocks_fetched(oid) from pg_class where relnamespace = current_schema()::regnamespace`)
}

func sumOfCounters(t *testing.T, conn *sql.Conn, query string) (total int) {
	t.Helper()
	rows, err := conn.QueryContext(t.Context(), query)
	noError(t, err)
	defer rows.Close()
	for rows.Next() {
		var n int
		noError(t, rows.Scan(new(string), &n))
		total += n
	}
	noError(t, rows.Err())
	return total
}

// onPostgresSession has one server process, and tables that autovacuum does not read.
func onPostgresSession(t *testing.T) rig {
	r := onPostgresSQL(t)
	r.db.SetMaxIdleConns(1)
	for _, table := range []string{"inbox", "inbox_parked", "inbox_steps", "inbox_replays", "inbox_starts", "inbox_actions"} {
		noError(t, errorOf(r.db.ExecContext(t.Context(), "alter table "+table+" set (autovacuum_enabled = off, parallel_workers = 0)")))
	}
	return r
}
