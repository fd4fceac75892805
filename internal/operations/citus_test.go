package operations_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// onCitus reports whether t runs within a TestCitus test.
func onCitus(t *testing.T) bool { return strings.HasPrefix(t.Name(), "TestCitus") }

// newSchema returns new tables on PostgreSQL or Citus. There the tenants do not sort byte by byte.
func newSchema(t *testing.T) pgtest.DB {
	t.Helper()
	if !onCitus(t) {
		return pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	}
	schema := pgtest.Empty(t, pgtest.URL(t, pgtest.Citus))
	schema.Migrate(t)
	db := stdlib.OpenDBFromPool(schema.Pool(t, nil))
	defer db.Close()
	_, err := db.ExecContext(t.Context(), fmt.Sprintf(`select pg_advisory_xact_lock(%d); create table orders (tenant text collate "en-x-icu");
select create_distributed_table('orders', 'tenant', shard_count => 4, colocate_with => 'none')`, migrate.Lock))
	noError(t, err)
	_, err = migrate.Database{Connect: migrate.FromDB(db), Dialect: migrate.Postgres{}}.Distribute(t.Context(), "orders")
	noError(t, err)
	return schema
}

func TestCitusAdmin(t *testing.T) {
	t.Parallel()
	pgtest.URL(t, pgtest.Citus)
	t.Run("admin", TestAdmin)
	t.Run("search", TestSearchAgreesWithModel)
	t.Run("many tenants", TestSearchAmongManyTenants)
	t.Run("bulk actions", TestBulkActionIsListedOnce)
	t.Run("erasure under traffic", TestEraseAllEndsUnderTraffic)
	t.Run("erasure of parked runs", TestEraseKeepsTheStepsOfAMessageThatCanRun)
	t.Run("one key in many tenants", TestOneKeyInManyTenants)
	t.Run("handled keys", TestHandledKeysOfLargeInbox)
	t.Run("summaries", TestSummaries)
	t.Run("large tables", TestSummariesOfLargeTables)
}

// Sizes and estimates are those of the shards, not of the coordinator's empty table.
func TestCitusStats(t *testing.T) {
	t.Parallel()
	r := onPgx(t)
	const keys = 20_000
	r.series(t, keys, `insert into @inbox (tenant, consumer, message_key) select 't' || n % 50, 'c', n from series`)
	s, err := r.Stats(t.Context(), "")
	if err != nil || s.Keys != keys || s.Estimated || s.Bytes < keys*50 {
		t.Fatalf("%+v, %v", s, err)
	}
	// Each of the four shards claims half of MaxCount, so that Stats samples a tenth of the pages.
	_, err = r.db.ExecContext(t.Context(), `select run_command_on_shards($1::text::regclass, 'update pg_class set reltuples = 500000 where oid = ''%s''::regclass')`, r.prefix+"inbox")
	noError(t, err)
	if s, err = r.Stats(t.Context(), ""); err != nil || !s.Estimated || s.Keys < keys/10 || s.Keys > keys*4 {
		t.Errorf("%+v, %v", s, err)
	}
}

// A source has recovered when enough of its messages have run, in whichever shards.
func TestCitusRefusedSources(t *testing.T) {
	t.Parallel()
	r := onPgx(t)
	r.series(t, 2*health.ManyOutsideWindow, `insert into @inbox_parked (consumer, message_key, state, reason, source, parked_at)
		select 'c', n, 'dead', 'outside window', case n % 2 when 0 then 'orders/0' else 'stuck' end, `+r.timeSQL("-60000000")+` from series`)
	for i := range health.ManyOutsideWindow {
		r.insertKey(t, key("c", fmt.Sprint("t", i), "K"), inbox.StatusDone, r.start, r.ago(-time.Hour))
	}
	found, err := r.Findings(t.Context(), driver.AdviceRequest{})
	noError(t, err)
	if found = slices.DeleteFunc(found, func(f inbox.Finding) bool { return f.Code != health.OutsideWindowCode }); len(found) != 1 || found[0].Value != "stuck" {
		t.Errorf("findings: %+v", found)
	}
	h, err := r.History(t.Context(), operations.KeyFilter{MessageKey: "K"})
	if err != nil || len(h.Records) != health.ManyOutsideWindow {
		t.Errorf("%d records, %v", len(h.Records), err)
	}
}
