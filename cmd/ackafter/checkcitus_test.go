package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
)

// findings runs "check", and returns each finding as "severity code setting: value". It leaves out
// the list of tables that are not colocated, which has those of other tests.
func (term *terminal) findings() (all []string) {
	term.t.Helper()
	o := term.run("check", "--json")
	var got struct {
		Findings []finding `json:"findings"`
	}
	if err := json.Unmarshal([]byte(o.stdout), &got); err != nil {
		term.t.Fatalf("%v: %+v", err, o)
	}
	for _, f := range got.Findings {
		if f.Code != "citus_colocation" || f.Severity != driver.SeverityInfo {
			all = append(all, fmt.Sprintf("%s %s %s: %s", f.Severity, f.Code, f.Setting, f.Value))
		}
	}
	return all
}

// wantFindings checks that the findings, besides the one that recognises Citus, begin with these texts.
func (term *terminal) wantFindings(want ...string) {
	term.t.Helper()
	got := term.findings()
	want = append(want, "info citus citus: version ")
	slices.Sort(got)
	slices.Sort(want)
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		term.t.Errorf("findings:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestCitusCheckTables(t *testing.T) {
	t.Parallel()
	term := onCitus(t)
	term.must("migrate", "up")
	term.createDistributed("shops", "text")
	term.wantFindings("error citus_undistributed inbox: not distributed, unlike ")
	term.must("migrate", "distribute", "--colocate-with", "shops")
	term.wantFindings()
	term.createDistributed("apart", "bigint")
	term.run("check", "--strict").expect(t, exitOK, "not colocated with ")

	term.ddl(`select update_distributed_table_colocation('shops', colocate_with => 'none')`)
	term.wantFindings("warning citus_colocation inbox: colocated with none")
	term.must("migrate", "distribute", "--colocate-with", "shops")
	term.wantFindings()

	for _, statement := range []string{
		`select update_distributed_table_colocation('inbox_steps', colocate_with => 'none')`,
		`select undistribute_table('inbox_starts')`,
		`select alter_distributed_table('inbox_replays', distribution_column => 'consumer', colocate_with => 'none')`,
		`select undistribute_table('inbox_outbox')`,
		`set local citus.shard_replication_factor = 2; select create_distributed_table('inbox_outbox', 'tenant', shard_count => 2, colocate_with => 'none')`,
		`select undistribute_table('inbox_guard', cascade_via_foreign_keys => true)`,
		`select create_reference_table('inbox_horizons')`,
		`select citus_add_local_table_to_metadata('inbox_runs')`,
	} {
		term.ddl(statement)
	}
	const wrong = "error citus_tables "
	term.wantFindings(wrong+"inbox_steps: not colocated with inbox", wrong+"inbox_starts: not a Citus table", wrong+"inbox_replays: distributed by consumer",
		wrong+"inbox_outbox: replicated", wrong+"inbox_guard: not a Citus table", wrong+"inbox_guard_target: not a Citus table",
		wrong+"inbox_horizons: a reference table", wrong+"inbox_runs: a Citus local table")
}

// The settings are those of the role on each worker, and need no privilege.
func TestCitusCheckWorkers(t *testing.T) {
	t.Parallel()
	admin := onDistributed(t)
	app, role := admin.asNewRole()
	admin.grant(role, "--operator")
	app.wantFindings()

	alter := func(how string) {
		admin.ddl(`select run_command_on_workers($$set citus.enable_ddl_propagation = off; alter role ` + role + ` ` + how + `$$)`)
	}
	onEach := func(texts ...string) (all []string) {
		workers := admin.value(`select string_agg(nodename || ':' || nodeport, ' ') from pg_dist_node where groupid <> 0`)
		for worker := range strings.FieldsSeq(workers) {
			for _, text := range texts {
				all = append(all, strings.ReplaceAll(text, "WORKER", "worker "+worker))
			}
		}
		return all
	}
	alter("set synchronous_commit = off")
	alter("set idle_in_transaction_session_timeout = 20000")
	alter("set lock_timeout = 900")
	want := onEach("warning durability_off synchronous_commit on WORKER: off", "warning lock_timeout lock_timeout on WORKER: 900ms",
		"warning idle_in_transaction idle_in_transaction_session_timeout on WORKER: 20s")
	app.wantFindings(want...)
	admin.wantFindings()

	db := app.open()
	defer db.Close()
	store, err := inboxsql.New(db)
	noError(t, err)
	found, err := store.Advise(t.Context(), driver.AdviceRequest{HandlerTimeout: defaultHandlerTimeout})
	if found = slices.DeleteFunc(found, func(f driver.Finding) bool { return f.Severity == driver.SeverityInfo }); err != nil || len(found) != len(want) {
		t.Errorf("inboxsql: %+v, %v", found, err)
	}

	alter("nologin")
	app.wantFindings(onEach("error citus_unreachable WORKER: ")...)
}

// Beside a distributed table, a crash of the coordinator could commit a handler's write without its key.
func TestCitusUndistributedInboxDoesNotStart(t *testing.T) {
	t.Parallel()
	term := onCitus(t)
	term.must("migrate", "up")
	term.createDistributed("shops", "text")
	pgxStore, _ := term.pgxStore()
	wantStart := func(want error, accepted ...string) {
		t.Helper()
		for name, err := range map[string]error{"inboxpgx": processOne(t, pgxStore, accepted), "inboxsql": processOne(t, term.sqlStore(), accepted)} {
			if !errors.Is(err, want) || err != nil && !strings.Contains(err.Error(), "ackafter migrate distribute") {
				t.Errorf("%s: got %v, want %v", name, err, want)
			}
		}
	}
	wantStart(driver.ErrUnsafeSetting)
	wantStart(nil, "citus_undistributed")
	term.must("migrate", "distribute", "--colocate-with", "shops")
	wantStart(nil)
}

// processOne gives a message to a new consumer.
func processOne[Tx any](t *testing.T, store inbox.Store[Tx], accepted []string) error {
	t.Helper()
	handler := func(context.Context, Tx, *inbox.Message) error { return nil }
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), handler, &inbox.Config{Logger: quiet(), AcceptFindings: accepted})
	noError(t, err)
	_, err = consumer.Process(t.Context(), &broker.Message{Body: []byte(`{"id":"A1"}`)})
	return err
}
