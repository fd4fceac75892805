package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// tenantService is a real consumer whose messages name their tenant.
type tenantService struct {
	t *testing.T
	*inbox.Consumer[*sql.Tx]
}

func (term *terminal) service(name string) tenantService {
	term.t.Helper()
	db := term.open()
	term.t.Cleanup(func() { _ = db.Close() })
	store, err := inboxsql.NewWithConfig(db, &inboxsql.Config{Isolation: mysqltest.Isolation(db)})
	noError(term.t, err)
	consumer, err := inbox.New(store, name, keyfunc.JSON("orderId"), func(context.Context, *sql.Tx, *inbox.Message) error { return nil },
		&inbox.Config{
			Logger: slog.New(slog.DiscardHandler),
			Tenant: func(m *broker.Message) (string, error) { return string(m.Key), nil },
		})
	noError(term.t, err)
	return tenantService{term.t, consumer}
}

func tenantOrder(tenant, order string) *broker.Message {
	return &broker.Message{Key: []byte(tenant), Body: []byte(`{"orderId":"` + order + `"}`)}
}

// expect delivers an order of each tenant.
func (s tenantService) expect(want inbox.Outcome, order string, tenants ...string) {
	s.t.Helper()
	for _, tenant := range tenants {
		if r, err := s.Process(s.t.Context(), tenantOrder(tenant, order)); err != nil || r.Outcome != want {
			s.t.Errorf("%s: order %.20s of tenant %q: %q, %v; want %q", s.Name(), order, tenant, r.Outcome, err, want)
		}
	}
}

// keyTables have rows that belong to a key, beside inbox and inbox_parked.
var keyTables = []string{"inbox_steps", "inbox_replays", "inbox_starts", "inbox_outbox", "inbox_scheduled"}

// insertKeyRows gives a key a row in each of keyTables.
func (term *terminal) insertKeyRows(tenant, consumer, key string) {
	term.t.Helper()
	at := term.moment(pinned)
	insert := func(table, columns string, values ...any) {
		term.insert(table, strings.Fields("tenant consumer message_key "+columns), append([]any{tenant, consumer, key}, values...)...)
	}
	insert("inbox_steps", "step status correlation_id started_at", "charge", "done", consumer, at)
	insert("inbox_replays", "handled_at replays last_at", at, 1, at)
	insert("inbox_starts", "fingerprint updated_at", []byte{1}, at)
	insert("inbox_outbox", "destination lane message_id created_at", "orders", 1, "m", at)
	insert("inbox_scheduled", "destination lane message_id created_at due_at", "orders", 1, "s", at, at)
}

// wantRows checks how many rows of each table meet a condition.
func (term *terminal) wantRows(want int, where string, tables ...string) {
	term.t.Helper()
	for _, table := range tables {
		var n int
		noError(term.t, term.fixtureDB().QueryRowContext(term.t.Context(), "select count(*) from "+table+" where "+where).Scan(&n))
		if n != want {
			term.t.Errorf("%s has %d rows where %s, want %d", table, n, where, want)
		}
	}
}

// confirmed runs a command line with --yes.
func (term *terminal) confirmed(line string, more ...string) output {
	term.t.Helper()
	return term.run(append(words(line+" --note jo --yes"), more...)...)
}

func TestUndo(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		billing, mailer, long := term.service("billing"), term.service("mailer"), strings.Repeat("0123456789", 100)
		tenants := []string{"acme", "globex", ""}
		for _, tenant := range tenants {
			term.insertKeyRows(tenant, "billing", "77")
		}
		billing.expect(inbox.FirstAttempt, "77", tenants...)
		billing.expect(inbox.FirstAttempt, long, "acme")
		mailer.expect(inbox.FirstAttempt, "77", "acme")

		const undo = "forget --undo 77 --consumer billing --tenant acme"
		term.run(words(undo+" --dry-run")...).expect(t, exitOK, "would be undone: 1 key, 0 discarded messages, 1 pipeline step, 2 unpublished outbox messages")
		term.confirmed(undo+" 78").expect(t, exitNotFound, `key "78"`, "Nothing was changed", `"complete":false`)
		term.confirmed("forget --undo --consumer billing", long).expect(t, exitNotFound, "check the tenant")
		billing.expect(inbox.Replay, "77", tenants...)

		o := term.confirmed(undo, "77", long)
		o.expect(t, exitOK, "undone: 2 keys")
		var line repairLine
		noError(t, json.Unmarshal([]byte(o.stderr), &line))
		if !line.Time.Equal(pinned) || line.Tenant != "acme" || line.Consumer != "billing" || line.Note != "jo" || line.Keys != 2 ||
			!line.Complete || line.KeyHashes[0] != keyHash("77") || strings.Contains(o.stderr, long) {
			t.Errorf("the audit line: %s", o.stderr)
		}
		term.wantRows(0, "tenant = 'acme'", keyTables...)
		term.wantRows(2, "tenant <> 'acme'", keyTables...)
		billing.expect(inbox.FirstAttempt, "77", "acme")
		billing.expect(inbox.FirstAttempt, long, "acme")
		billing.expect(inbox.Replay, "77", tenants...)
		mailer.expect(inbox.Replay, "77", "acme")

		// No --tenant is no wildcard.
		term.confirmed("forget --undo 77 --consumer billing --json").expect(t, exitOK, `"done": true`, `"keys": 1`)
		billing.expect(inbox.Replay, "77", "acme", "globex")
		billing.expect(inbox.FirstAttempt, "77", "")
	})
}

// Undo loses no message that only the inbox has, and lets no run repeat its completed steps by itself.
func TestUndoOfUnfinishedWork(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		for i, row := range []parkedRow{
			{key: "dead", state: "dead", reason: "permanent error"},
			{key: "done", state: "dead", reason: "conflict"},
			{key: "done", state: "discarded", reason: "conflict"},
			{key: "run", state: "dead", reason: "attempts exhausted"},
		} {
			row.id, row.consumer, row.fingerprint = int64(i+1), "billing", []byte{byte(i)}
			term.insertParked(row)
		}
		term.insertKey(keyRow{consumer: "billing", key: "done"})
		term.insertKey(keyRow{consumer: "billing", key: "run", status: "processing"})
		term.insertKeyRows("", "billing", "run")
		const undo = "forget --undo --consumer billing "
		term.confirmed(undo+"dead").expect(t, exitNotFound, "retry it")
		term.confirmed(undo+"done run").expect(t, exitFailure, `key "run"`, "unfinished")
		term.wantRows(2, "true", "inbox")
		term.must("dead", "discard", "4", "--note", "jo", "--yes")
		term.lease("inbox", "message_key = 'run'", time.Hour)
		term.confirmed(undo+"run").expect(t, exitFailure, "unfinished")
		term.lease("inbox", "message_key = 'run'", -time.Hour)
		term.confirmed(undo+"done run").expect(t, exitOK, "2 keys, 1 discarded message, 1 pipeline step")
		term.wantRows(3, "message_key <> 'run'", "inbox_parked")
		term.wantRows(0, "message_key = 'run'", "inbox_parked", "inbox", "inbox_steps")
	})
}

// lease lets the lease of some rows end d from now.
func (term *terminal) lease(table, where string, d time.Duration) {
	term.t.Helper()
	_, err := term.fixtureDB().ExecContext(term.t.Context(), fmt.Sprintf(term.rebind("update %s set lease_until = $1 where %s"), table, where), term.moment(time.Now().Add(d)))
	noError(term.t, err)
}

func TestRepairFlags(t *testing.T) {
	t.Parallel()
	term := onSQLite(t)
	for _, line := range []string{
		"forget --undo K", "forget --undo --consumer c --tenant t", "forget --undo K --consumer c --keys", "forget --undo K '' --consumer c",
		"forget --undo K --consumer c --yes", "forget --undo K --consumer c --tenant ''", "forget --undo K --consumer c --yes --note x --dry-run",
		"consumer rename a", "consumer rename a a", "consumer rename a ''", "consumer rename a b --yes", "consumer rename a b --tenant ''",
	} {
		if o := term.run(words(line)...); o.code != exitUsage {
			t.Errorf("%s: exit code %d: %s", line, o.code, o.stderr)
		}
	}
}

// Two tenants have the key 77. Their handlers add messages without a tenant, of which one has been scheduled and is now due.
func TestUndoAndErasureFindMessagesByTheTenantOfTheirCause(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		store := term.sqlStore()
		box, err := outbox.New(store, nil)
		noError(t, err)
		consumer, err := inbox.New(store, "billing", keyfunc.JSON("orderId"), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			message := outbox.Message{Destination: "orders", Tenant: outbox.NoTenant, Key: []byte(m.Tenant)}
			_, due := box.Schedule(ctx, tx, pinned.AddDate(-1, 0, 0), message)
			_, later := box.ScheduleAfter(ctx, tx, day, message)
			return errors.Join(due, later, box.Add(ctx, tx, message))
		}, &inbox.Config{Logger: quiet(), Tenant: func(m *broker.Message) (string, error) { return string(m.Key), nil }})
		noError(t, err)
		tenantService{t, consumer}.expect(inbox.FirstAttempt, "77", "acme", "globex", "initech", "")
		_, err = store.MoveScheduled(t.Context(), "orders", 10)
		noError(t, err)

		term.confirmed("forget --undo 77 --consumer billing --tenant acme").expect(t, exitOK, "3 unpublished")
		term.confirmed("forget --undo 77 --consumer billing").expect(t, exitOK, "3 unpublished")
		term.confirmed("forget 77 --tenant globex").expect(t, exitOK, "3 outbox messages")
		term.ledger().wantTexts("select broker_key from inbox_outbox union all select broker_key from inbox_scheduled", "initech", "initech", "initech")
	})
}
