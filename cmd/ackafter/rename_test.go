package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
)

const renameBilling = "consumer rename billing charges"

// insertConsumerRows gives billing a handled order 77, a dead letter and their other rows for two tenants.
func (term *terminal) insertConsumerRows() {
	term.t.Helper()
	term.service("billing").expect(inbox.FirstAttempt, "77", "acme", "globex")
	for i, tenant := range []string{"acme", "globex"} {
		term.insertKeyRows(tenant, "billing", "77")
		term.insertParked(parkedRow{id: int64(i + 1), tenant: tenant, consumer: "billing", key: "78", state: "dead", reason: "permanent error"})
	}
	term.insertHorizon("billing", "kafka:orders/0", 50, pinned)
	term.insertReread("billing", "kafka:orders/0", 1, 2, pinned)
	term.insertRun("billing", pinned)
}

func (term *terminal) insertHorizon(consumer, source string, position any, event time.Time) {
	term.t.Helper()
	term.insert("inbox_horizons", strings.Fields("consumer source position event_time updated_at"), consumer, source, position, term.moment(event), term.moment(pinned))
}

func (term *terminal) insertRun(consumer string, beat time.Time) {
	term.t.Helper()
	term.insert("inbox_runs", strings.Fields("consumer run_id started_at beat_at"), consumer, "r", term.moment(beat), term.moment(beat))
}

// consumerTables asks the database for the tables that have a column consumer, so that a new one is not missed.
func (term *terminal) consumerTables() []string {
	term.t.Helper()
	query := `select group_concat(m.name, ' ') from sqlite_master as m, pragma_table_info(m.name) as c where m.type = 'table' and c.name = 'consumer'`
	if term.schema != "" {
		query = `select string_agg(table_name, ' ') from information_schema.columns
			where table_schema = current_schema() and column_name = 'consumer' and table_name !~ '_[0-9]+$'`
	} else if term.isMySQL() {
		query = `select group_concat(table_name separator ' ') from information_schema.columns
			where table_schema = database() and column_name = 'consumer' and table_name <> 'inbox_guard'`
	}
	var names string
	noError(term.t, term.fixtures.QueryRowContext(term.t.Context(), query).Scan(&names))
	return strings.Fields(names)
}

func TestRename(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.insertConsumerRows()
		term.service("mailer").expect(inbox.FirstAttempt, "77", "acme")
		term.run(words(renameBilling+" --stopped --dry-run")...).expect(t, exitOK,
			"would be moved from billing to charges: 2 keys, 2 parked messages, 2 pipeline steps, 4 unpublished outbox messages")
		term.confirmed(renameBilling).expect(t, exitFailure, "no recorded stop", "--stopped")
		term.confirmed("consumer rename biling charges").expect(t, exitNotFound, "no such consumer")
		term.confirmed("consumer rename billing ' charges' --stopped").expect(t, exitFailure, "white space")
		term.confirmed("consumer rename billing mailer --stopped").expect(t, exitFailure, "in use", "--merge")
		term.wantRows(0, "consumer = 'charges'", term.consumerTables()...)

		term.confirmed(renameBilling+" --stopped").expect(t, exitOK, "moved from billing to charges: 2 keys",
			`"event":"ackafter consumer rename"`, `"consumer":"billing","new_name":"charges","note":"jo","keys":2`, `"complete":true`)
		for _, table := range term.consumerTables() {
			if table != "inbox_consumers" {
				term.wantRows(0, "consumer = 'billing'", table)
			}
		}
		term.wantRows(2, "consumer = 'charges'", append(keyTables, "inbox", "inbox_parked")...)
		term.wantRows(1, "consumer = 'charges'", "inbox_horizons", "inbox_rereads", "inbox_runs", "inbox_consumers")
		term.wantRows(1, "consumer = 'mailer'", "inbox")
		term.service("charges").expect(inbox.Replay, "77", "acme", "globex")
		term.run("stats").lacks(t, "billing")
		term.confirmed(renameBilling).expect(t, exitNotFound, `already renamed to "charges"`)

		// A deployment that is rolled back must not run the duplicates.
		_, err := term.service("billing").Process(t.Context(), tenantOrder("acme", "77"))
		if _, ok := errors.AsType[*inbox.KeyDefinitionError](err); !ok || !strings.Contains(err.Error(), `was renamed to "charges"`) {
			t.Errorf("under the old name: %v", err)
		}
		term.confirmed("consumer rename charges billing --stopped").expect(t, exitOK)
		term.service("billing").expect(inbox.Replay, "77", "acme", "globex")
	})
}

func TestRenameTenant(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.insertConsumerRows()
		term.confirmed(renameBilling+" --stopped --tenant acne").expect(t, exitNotFound, `"acne"`)
		term.confirmed(renameBilling+" --stopped --tenant acme").expect(t, exitOK, "1 key, 1 parked message", `"tenant":"acme"`)
		tables := append([]string{"inbox", "inbox_parked"}, keyTables...)
		term.wantRows(1, "tenant = 'acme' and consumer = 'charges'", tables...)
		term.wantRows(1, "tenant = 'globex' and consumer = 'billing'", tables...)
		term.wantRows(2, "position = 50", "inbox_horizons")
		term.service("charges").expect(inbox.Replay, "77", "acme")
		term.service("billing").expect(inbox.Replay, "77", "globex")
	})
}

func TestRenameOfARunningConsumer(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		billing, queue := term.service("billing"), memory.New("orders", nil)
		queue.Publish(tenantOrder("acme", "77"))
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		done := make(chan error, 1)
		go func() { done <- billing.Run(ctx, queue.Source()) }()
		noError(t, queue.Drained(ctx))
		term.confirmed(renameBilling+" --stopped").expect(t, exitFailure, "is running")
		stop()
		noError(t, <-done)

		term.insertParked(parkedRow{id: 1, consumer: "billing", key: "78", state: "retry", reason: "attempt failed"})
		for _, table := range []string{"inbox", "inbox_parked"} {
			term.lease(table, "true", time.Hour)
			term.confirmed(renameBilling+" --stopped").expect(t, exitFailure, "is running")
			term.lease(table, "true", -time.Hour)
		}
		term.insertRun("charges", time.Now().Add(time.Hour))
		term.confirmed(renameBilling+" --stopped --merge").expect(t, exitFailure, "is running")
		term.exec("delete from inbox_runs")
		term.confirmed(renameBilling).expect(t, exitOK, "1 key") // The stop was recorded.
	})
}

func TestRenameMerges(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.insertConsumer("billing", "json:orderId;v1")
		term.insertConsumer("charges", "json:orderId;v1")
		term.insertConsumer("search", "json:id;v1")
		// The worker names the row that must stay.
		for _, row := range []keyRow{
			{consumer: "billing", key: "longer", worker: "stays"},
			{consumer: "charges", key: "longer", expires: pinned},
			{consumer: "billing", key: "shorter", expires: ago(time.Hour)},
			{consumer: "charges", key: "shorter", expires: pinned, worker: "stays"},
			{consumer: "billing", key: "finished", expires: pinned, worker: "stays"},
			{consumer: "charges", key: "finished", status: "processing"},
			{consumer: "billing", key: "unfinished", status: "processing"},
			{consumer: "charges", key: "unfinished", status: "processing", worker: "stays"},
			{consumer: "billing", key: "unfinished", status: "processing", tenant: "acme", worker: "stays"},
		} {
			term.insertKey(row)
			term.insertKeyRows(row.tenant, row.consumer, row.key)
		}
		for i, row := range []parkedRow{
			{consumer: "billing", key: "a", state: "dead", worker: "stays"},
			{consumer: "charges", key: "a", state: "retry", lane: "l"},
			{consumer: "billing", key: "b", state: "retry", worker: "stays"},
			{consumer: "charges", key: "b", state: "discarded"},
			{consumer: "billing", key: "c", state: "retry"},
			{consumer: "charges", key: "c", state: "discarded", reason: "effects unknown", worker: "stays"},
			{consumer: "billing", key: "c", state: "retry", tenant: "acme", worker: "stays"},
			{consumer: "charges", key: "d", state: "waiting", lane: "l", worker: "stays"},
		} {
			row.id = int64(i + 1)
			term.insertParked(row)
		}
		term.insertHorizon("billing", "", nil, pinned)
		term.insertHorizon("billing", "both", 50, ago(time.Hour))
		term.insertHorizon("charges", "both", 40, pinned)
		term.insertHorizon("charges", "only new", nil, time.Time{})

		term.confirmed("consumer rename billing search --merge --stopped").expect(t, exitFailure, "other keys")
		term.confirmed(renameBilling+" --merge --stopped").expect(t, exitFailure, "unfinished run of the same key")
		term.exec("update inbox set status = 'done' where consumer = 'charges' and message_key = 'unfinished'")
		term.confirmed(renameBilling+" --merge --stopped").expect(t, exitOK, "Both names had 4 keys")
		term.wantRows(5, "consumer = 'charges' and worker = 'stays'", "inbox", "inbox_parked")
		term.wantRows(5, "true", "inbox", "inbox_parked", "inbox_steps", "inbox_replays", "inbox_starts")
		term.wantRows(3, "correlation_id = 'billing' and (message_key in ('longer', 'finished') or tenant = 'acme')", "inbox_steps")
		term.wantRows(2, "correlation_id = 'charges'", "inbox_steps")
		term.wantRows(3, "consumer = 'charges' and event_time = updated_at", "inbox_horizons")
		term.wantRows(1, "position = 50", "inbox_horizons")
	})
}

// A merge keeps the order of a lane, and makes a message due whose predecessor is gone.
func TestRenameMergesLanes(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		later := time.Now().Add(time.Hour)
		for i, row := range []parkedRow{
			{consumer: "billing", key: "open", state: "retry", lane: "door"},
			{consumer: "billing", key: "close", state: "waiting", lane: "door"},
			{consumer: "charges", key: "open", state: "retry", lane: "door"},
			{consumer: "billing", key: "on", state: "dead", lane: "lamp"},
			{consumer: "charges", key: "on", state: "retry", lane: "lamp"},
			{consumer: "charges", key: "off", state: "waiting", lane: "lamp"},
		} {
			row.id, row.next = int64(i+1), later
			term.insertParked(row)
		}
		term.confirmed(renameBilling+" --merge --stopped").expect(t, exitOK)
		term.wantRows(4, "true", "inbox_parked")
		term.wantRows(4, "consumer = 'charges' and id in (1, 2, 4, 6)", "inbox_parked")
		const due = "next_attempt_at < (select next_attempt_at from inbox_parked where id = 1)"
		term.wantRows(1, due, "inbox_parked")
		term.wantRows(1, due+" and message_key = 'off'", "inbox_parked")
	})
}

// The last statement of the rename fails, and the rows that it has moved before are back.
func TestRenameThatIsCutOff(t *testing.T) {
	t.Parallel()
	term := onPostgres(t)
	term.must("migrate", "up")
	term.insertConsumerRows()
	other, err := term.fixtures.BeginTx(t.Context(), nil)
	noError(t, err)
	defer func() { _ = other.Rollback() }()
	_, err = other.ExecContext(t.Context(), "select 1 from inbox_horizons for update")
	noError(t, err)
	term.confirmed(renameBilling+" --stopped --timeout 1s").expect(t, exitFailure, "timed out")
	noError(t, other.Rollback())
	term.wantRows(0, "consumer = 'charges'", term.consumerTables()...)
	term.confirmed(renameBilling+" --stopped").expect(t, exitOK, "2 keys")
}

func TestRepairsOnOtherTables(t *testing.T) {
	t.Parallel()
	repair := func(t *testing.T, term *terminal) {
		t.Helper()
		term.service("billing").expect(inbox.FirstAttempt, "77", "acme", "globex")
		term.confirmed("forget --undo 77 --consumer billing --tenant acme").expect(t, exitOK, "1 key")
		term.confirmed(renameBilling+" --stopped").expect(t, exitOK, "1 key")
		charges := term.service("charges")
		charges.expect(inbox.FirstAttempt, "77", "acme")
		charges.expect(inbox.Replay, "77", "globex")
	}
	t.Run("partitioned", func(t *testing.T) {
		t.Parallel()
		term := onPostgres(t)
		term.must("migrate", "up")
		term.exec("alter table inbox rename to plain; create table inbox (like plain including all) partition by hash (tenant, consumer); drop table plain")
		for i := range 4 {
			term.exec(fmt.Sprintf("create table inbox_%d partition of inbox for values with (modulus 4, remainder %[1]d)", i))
		}
		repair(t, term)
	})
}
