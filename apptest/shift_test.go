package apptest

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// unshifted has the time columns that Advance leaves alone, by reason.
var unshifted = map[string]string{
	"a message keeps its time, and the horizon is compared with that": "inbox.event_time inbox_horizons.event_time " +
		"inbox_parked.event_time inbox_parked.message_time inbox_outbox.created_at inbox_scheduled.created_at",
	"the process is alive, and has lost no commits": "inbox_checkpoints.saved_at inbox_instances.beat_at inbox_instances.started_at " +
		"inbox_runs.beat_at inbox_runs.started_at inbox_outbox.run_until",
	"a registration does not expire": "inbox_bindings.added_at inbox_consumers.caught_up_at inbox_consumers.first_seen_at inbox_consumers.last_seen_at " +
		"inbox_consumers.read_until inbox_consumers.reading_since",
	"a frozen retry counts from it": "inbox_parked.updated_at",
	"a repair's messages carry it":  "inbox.corrected_at inbox_repair_keys.corrected_at inbox_repair_keys.message_time inbox_repairs.planned_at",
	"it follows the test's clock":   "inbox_schedules.started_at inbox_schedules.last_slot inbox_schedules.next_slot",
	"only goose reads it":           "inbox_goose_version.tstamp",
}

// Only PostgreSQL has a type for times. The other databases have the same columns.
func TestEveryTimeColumnIsDecided(t *testing.T) {
	t.Parallel()
	decided := map[string]bool{}
	for _, t := range shifted {
		for name := range strings.FieldsSeq(t.columns) {
			decided[t.table+"."+name] = true
		}
	}
	for name := range strings.FieldsSeq(strings.Join(slices.Collect(maps.Values(unshifted)), " ")) {
		decided[name] = true
	}
	db, _ := Postgres(t, "pgx", pgtest.URL(t, pgtest.Postgres))
	var columns string
	if err := db.QueryRowContext(t.Context(), `select string_agg(table_name || '.' || column_name, ' ') from information_schema.columns
where table_schema = current_schema() and table_name like 'inbox%' and data_type ~ '^(time|date)'`).Scan(&columns); err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(columns) {
		if !decided[name] {
			t.Errorf("Advance does not know the time column %s: add it to shifted, or with a reason to unshifted", name)
		}
		delete(decided, name)
	}
	for name := range decided {
		t.Errorf("%s is not a time column", name)
	}
}
