package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// onCitus returns a terminal for an empty schema on Citus. Its name has to be quoted.
func onCitus(t *testing.T) *terminal {
	t.Helper()
	term := &terminal{t: t, url: pgtest.URL(t, pgtest.Citus), schema: fmt.Sprintf("Cli-%x", rand.Uint64()), stdin: strings.NewReader("")}
	term.flags = []string{"--timeout", "5m"} // Migrations wait for the DDL of other tests.
	term.ddl(`create schema "` + term.schema + `"`)
	t.Cleanup(func() { term.ddl(`drop schema "` + term.schema + `" cascade`) })
	return term
}

// onDistributed is onCitus with an inbox that is colocated with table shops. Its tenants do not sort byte by byte.
func onDistributed(t *testing.T) *terminal {
	t.Helper()
	term := onCitus(t)
	term.must("migrate", "up")
	term.createDistributed("shops", `text collate "en-x-icu"`)
	term.must("migrate", "distribute", "--colocate-with", "shops")
	return term
}

// ddl runs statements in one transaction, also in a cleanup. On Citus, concurrent DDL deadlocks even in different schemas.
func (term *terminal) ddl(statements ...string) {
	term.t.Helper()
	db := term.open()
	defer db.Close()
	ctx := context.WithoutCancel(term.t.Context())
	tx, err := db.BeginTx(ctx, nil)
	noError(term.t, err)
	defer func() { _ = tx.Rollback() }()
	for _, text := range append([]string{fmt.Sprintf("select pg_advisory_xact_lock(%d)", migrate.Lock)}, statements...) {
		if _, err := tx.ExecContext(ctx, text); err != nil {
			term.t.Fatalf("%s: %v", text, err)
		}
	}
	noError(term.t, tx.Commit())
}

// backToVersion8 sends one statement at a time, because Citus rejects CREATE INDEX in a text of several.
func (term *terminal) backToVersion8() {
	term.t.Helper()
	for _, name := range []string{"0015_repairs", "0014_registrations", "0013_notices", "0012_checkpoints", "0011_identity", "0010_oncall", "0009_flow"} {
		term.ddl(strings.Split(strings.TrimSuffix(term.downFile(name), ";\n"), ";\n")...)
	}
}

// createDistributed creates a table in a colocation group of its own.
func (term *terminal) createDistributed(table, typ string) {
	term.t.Helper()
	term.ddl(fmt.Sprintf(`create table %s (shop %s); select create_distributed_table($x$%[1]s$x$, 'shop', shard_count => 2, colocate_with => 'none')`, table, typ))
}

// value returns the result of a query as text.
func (term *terminal) value(query string) (text string) {
	term.t.Helper()
	db := term.open()
	defer db.Close()
	if err := db.QueryRowContext(term.t.Context(), query).Scan(&text); err != nil {
		term.t.Fatalf("%s: %v", query, err)
	}
	return text
}

// asNewRole returns a terminal of a new role that may use the schema.
func (term *terminal) asNewRole() (other *terminal, role string) {
	term.t.Helper()
	role = fmt.Sprintf("cli_%x", rand.Uint64())
	term.ddl(fmt.Sprintf(`create role %[1]s login; grant usage on schema "%s" to %[1]s`, role, term.schema))
	term.t.Cleanup(func() { term.ddl("drop owned by " + role + " cascade; drop role " + role) })
	address, err := url.Parse(term.url)
	noError(term.t, err)
	address.User = url.User(role)
	return &terminal{t: term.t, url: address.String(), schema: term.schema, flags: term.flags}, role
}

// sharedTables holds the terminal of TestCitusCommands while no subtest uses it. Distributing takes seconds.
var sharedTables = make(chan terminal, 1)

// onSharedTables waits for its turn, and returns a terminal with empty distributed tables.
func onSharedTables(t *testing.T) *terminal {
	t.Helper()
	term := <-sharedTables
	unused := term
	t.Cleanup(func() { sharedTables <- unused })
	term.t = t
	term.exec(`delete from inbox; delete from inbox_steps; delete from inbox_starts; delete from inbox_replays; delete from inbox_outbox`,
		`delete from inbox_scheduled; delete from inbox_pauses; select setval('inbox_scheduled_id_seq', 1, false)`,
		`truncate inbox_parked, inbox_consumers, inbox_horizons, inbox_runs, inbox_marks, inbox_purges, inbox_rereads, inbox_outbox_leases, inbox_instances, inbox_actions restart identity`,
		`truncate inbox_checkpoints, inbox_losses, inbox_notices, inbox_repairs, inbox_repair_keys, inbox_bindings, inbox_called_keys`,
		`delete from inbox_schedules; drop table if exists totals, bookings, effects`,
		`insert into inbox_purges default values; select setval('inbox_outbox_id_seq', 1, false)`)
	return &term
}

// The tests of the subcommands give the same output on distributed tables: see onEachDatabase.
func TestCitusCommands(t *testing.T) {
	t.Parallel()
	sharedTables <- *onDistributed(t)
	t.Cleanup(func() { <-sharedTables })
	for name, test := range map[string]func(*testing.T){ //nolint:paralleltest // Each test calls Parallel itself.
		"dead list": TestDeadListFilters, "dead show": TestDeadShow, "retry and discard": TestRetryAndDiscard, "renamed": TestRenamedConsumer,
		"consumer": TestShowAfterConsumer, "forget key": TestForgetKey, "forget tenant": TestForgetTenant, "horizon": TestHorizonReset,
		"operations": TestOperationsDocument, "outbox": TestOutbox, "pipeline": TestPipeline,
		"purge": TestPurge, "purge grace": TestPurgeGrace, "replay": TestReplayPlanOnBoth, "show": TestShow, "show horizon": TestShowBehindHorizon,
		"show matches": TestShowMatches, "stats": TestStats, "ui": TestUI, "tenants": testSeveralTenants,
		"undo": TestUndo, "undo unfinished": TestUndoOfUnfinishedWork, "rename": TestRename, "rename tenant": TestRenameTenant,
		"undo by the cause's tenant": TestUndoAndErasureFindMessagesByTheTenantOfTheirCause, "timer of a tenant": TestTimersOfAnotherTenantBelongToTheirKey,
		"timer of a pipeline": TestPipelineSetsAgainWhatItsTakeBackHasCanceled, "continued pipeline": TestPlanHasARunThatAWrongPipelineHasContinued,
		"rename running": TestRenameOfARunningConsumer, "rename merges": TestRenameMerges, "rename lanes": TestRenameMergesLanes,
		"repairs of a pipeline": TestRepairsOfAPipeline, "scheduled": TestScheduledMessages, "actions": TestActions,
		"records": TestEveryActionLeavesOneRecord, "open calls": TestChangesWarnOfOpenCalls, "outbox bodies": TestOutboxBodiesCanBeSaved,
		"states": TestStatesOfInstances, "forget near": TestForgetIsTruthful, "event id": TestShowFindsAWebhookByItsEventID,
		"unfinished request": TestUnfinishedRequest, "planned keys": TestPurgeSparesPlannedKeys,
		"repair owes": TestFailedRepairChangesNothing, "repair and erasure": TestRepairAndErasure, "repair of skips": TestDocumentedRepairOfSkippedMessages,
		"repair of jobs": TestRepairOfAKeyedJobNeedsNoSource, "corrected jobs": TestRepairOfAKeyedJobWithWrongArguments,
		"timers": TestTimers, "schedules": TestSchedulesAreShownAndChecked,
	} {
		t.Run(name, test)
	}
}

func testSeveralTenants(t *testing.T) {
	t.Parallel()
	term := onSharedTables(t)
	for i, tenant := range []string{"a", "B", "c", "D", "e", "F"} {
		term.insertKey(keyRow{tenant: tenant, consumer: "billing", key: "K|paid", result: []byte(`{}`)})
		term.insertParked(parkedRow{id: int64(i + 1), tenant: tenant, consumer: "billing", key: "K|paid", state: "dead", reason: "conflict", body: []byte(`{}`)})
		term.insert("inbox_outbox", []string{"tenant", "destination", "lane", "message_id", "consumer", "message_key", "created_at"},
			tenant, "orders", i, "m", "billing", "K|paid", pinned)
	}
	term.run("dead", "export").expect(t, exitOK, `"tenant":"a"`, `"tenant":"F"`)
	term.run("show", "K|paid", "--json").expect(t, exitOK, `"tenant": "a"`, `"tenant": "F"`)
	one := term.run("show", "--prefix", "K", "--tenant", "c", "--json")
	one.expect(t, exitOK, `"tenant": "c"`)
	one.lacks(t, `"tenant": "a"`)
	term.run("forget", "--tenant", "B", "--keys", "--yes", "--note", "jo").expect(t, exitOK, "1 key", "1 outbox message")
	term.run("forget", "K|paid", "--yes", "--note", "jo").expect(t, exitOK, "5 results", "5 outbox messages")
}
