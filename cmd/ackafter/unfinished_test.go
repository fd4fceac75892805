package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/pipeline"
)

// abandonRequest sends a request of the tenant "zoe" that charges and then fails. It returns the charge's correlation id.
func (term *terminal) abandonRequest(key string) (correlationID string) {
	term.t.Helper()
	keys, err := idempotency.New(term.sqlStore(), "checkout", &idempotency.Config{
		Mode: idempotency.Leased, Logger: quiet(), Tenant: func(*http.Request) (string, error) { return "zoe", nil },
	})
	noError(term.t, err)
	steps := func(ctx context.Context, run *pipeline.Run[*sql.Tx]) error {
		_, err := pipeline.Call(ctx, run, "charge", func(_ context.Context, step pipeline.Step) (string, error) {
			correlationID = step.Key
			return "ch_1", nil
		}, nil)
		return errors.Join(err, errors.New("the stock is locked"))
	}
	request := httptest.NewRequestWithContext(term.t.Context(), http.MethodPost, "/buy", strings.NewReader("{}"))
	request.Header.Set(idempotency.HeaderKey, key)
	keys.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, pipeline.Do(r.Context(), keys, steps).Error(), http.StatusServiceUnavailable)
	})).ServeHTTP(httptest.NewRecorder(), request)
	if correlationID == "" {
		term.t.Fatal("the request has not charged")
	}
	return correlationID
}

// expireKeys lets all keys expire, and ends their leases by the command's pinned clock too.
func (term *terminal) expireKeys() {
	term.setTime("inbox", "expires_at", time.Now().Add(-time.Hour))
	term.setTime("inbox", "lease_until", time.Unix(1, 0))
}

func (term *terminal) purgeAll() {
	term.t.Helper()
	for left := true; left; {
		step, err := term.sqlStore().Purge(term.t.Context(), driver.PurgeRequest{Limit: 10})
		noError(term.t, err)
		left = step.Left
	}
}

func (term *terminal) notices() []notice {
	term.t.Helper()
	var listed unfinishedView
	noError(term.t, json.Unmarshal([]byte(term.must("pipeline", "list", "--json")), &listed))
	return listed.Notices
}

func TestUnfinishedRequest(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		id := term.abandonRequest("order-7")
		term.insertKey(keyRow{consumer: "audit", key: "order-7|POST|/buy"}) // With two rows, show prints a table.
		term.setTime("inbox", "lease_until", pinned.Add(time.Minute))
		term.run("pipeline", "list").lacks(t, id)
		term.run("stats").lacks(t, "UNFINISHED")
		term.run("show", "order-7|POST|/buy").expect(t, exitOK, "in progress since")

		term.expireKeys()
		term.run("show", "order-7|POST|/buy").expect(t, exitOK, "stopped unfinished")
		term.run("pipeline", "list").expect(t, exitOK, "Unfinished calls", "order-7|POST|/buy", id)
		term.run("pipeline", "list", "--json").expect(t, exitOK, `"calls": []`, `"tenant": "zoe"`, id)
		term.run("pipeline", "list", "--consumer", "other").lacks(t, id)
		term.run("stats").expect(t, exitOK, "UNFINISHED AFTER A CALL")
		term.run("stats", "--json").expect(t, exitOK, `"unfinished": 1,`, `"notices": 0,`)

		term.purgeAll()
		term.wantRows(0, "true", "inbox", "inbox_steps")
		listed := term.run("pipeline", "list")
		listed.expect(t, exitOK, "Notices", "Check your own tables", "checkout", "charge", id)
		listed.lacks(t, "order-7", "zoe", "ch_1")
		term.run("pipeline", "list", "--consumer", "other").lacks(t, id)
		term.run("stats", "--json", "--consumer", "checkout").expect(t, exitOK, `"unfinished": 0,`, `"notices": 1,`)
		term.stdin = strings.NewReader("no\n")
		if o := term.run("migrate", "down"); !strings.Contains(o.stderr, "and 1 undismissed notice") {
			t.Errorf("migrate down asks: %s", o.stderr)
		}

		term.run("pipeline", "dismiss", id).expect(t, exitNotFound, "the column NOTICE")
		term.run("pipeline", "dismiss", "\x00\xff").expect(t, exitUsage)
		dismiss := []string{"pipeline", "dismiss", term.notices()[0].ID, "--note", "refunded"}
		term.run(dismiss...).expect(t, exitOK, "dismissed the notice of step charge of consumer checkout, correlation id "+id)
		term.run(dismiss...).expect(t, exitNotFound)
		term.run("pipeline", "list").lacks(t, id)
		term.run("actions", "--json").expect(t, exitOK, "dismiss notice", "refunded", id)
	})
}

// wantExpiryWithoutNotices checks that both a takeover and the purge delete steps, and that check says what is missing.
func (term *terminal) wantExpiryWithoutNotices(owner *terminal, code string) {
	t := term.t
	term.run("check").lacks(t, code)
	id := term.abandonRequest("order-7")
	owner.expireKeys()
	term.run("pipeline", "list").expect(t, exitOK, "Unfinished calls", id)
	term.run("stats", "--json").expect(t, exitOK, `"unfinished": 1,`)
	term.run("check", "--strict", "--accept", weakServer+",isolation_unset,row_security").expect(t, exitOK, code, "forgotten without a notice")
	term.overview().expect(t, http.StatusOK, "checkout")
	term.abandonRequest("order-7")
	owner.expireKeys()
	term.purgeAll()
	owner.wantRows(0, "true", "inbox", "inbox_steps")
}

func TestVersion12TablesLackOnlyNotices(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.exec(downFile(t, "0014_baseline"), downFile(t, "0013_notices"))
		term.wantExpiryWithoutNotices(term, "notices_missing")
		term.run("pipeline", "list").expect(t, exitOK, `until "ackafter migrate up" has run`)
		term.run("pipeline", "list", "--json").expect(t, exitOK, `"notices_unknown"`)
		term.run("pipeline", "dismiss", "n1").expect(t, exitFailure, "needs migration 13")
	})
}

func TestRoleWithoutNotices(t *testing.T) {
	t.Parallel()
	for name, restrict := range map[string]string{
		"no grant":           "revoke all on inbox_notices from ROLE",
		"row-level security": "alter table inbox_notices enable row level security",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			owner := onPostgres(t)
			owner.must("migrate", "up")
			app, role := owner.asNewRole()
			owner.grantAsDocumented(role)
			owner.exec(strings.ReplaceAll(restrict, "ROLE", role))
			app.wantExpiryWithoutNotices(owner, "notices_grant")
			owner.wantRows(0, "true", "inbox_notices")

			owner.exec("grant insert on inbox_notices to "+role, "create policy everything on inbox_notices using (true)")
			app.abandonRequest("order-8")
			app.run("check").lacks(t, "notices_grant")
			owner.expireKeys()
			app.purgeAll()
			owner.wantRows(1, "true", "inbox_notices")
		})
	}
}

func TestMySQLUserWithoutNotices(t *testing.T) {
	t.Parallel()
	mysqltest.Each(t, func(t *testing.T, server string) {
		owner := &terminal{t: t, url: mysqltest.Migrated(t, server)}
		cfg := mysqltest.Parse(t, owner.url)
		cfg.User = fmt.Sprintf("cli_%x", rand.Uint64())
		cfg.Passwd = ""
		owner.exec("create user " + cfg.User)
		defer owner.exec("drop user " + cfg.User)
		for _, table := range tables.Names(func(t tables.Table) bool { return t.Name != "inbox_notices" && t.Name != "inbox_guard_target" }) {
			owner.exec("grant select, insert, update, delete on " + table + " to " + cfg.User)
		}
		app := &terminal{t: t, url: cfg.FormatDSN()}
		app.wantExpiryWithoutNotices(owner, "notices_grant")
		app.run("pipeline", "list").expect(t, exitOK, "may not read inbox_notices")
		owner.wantRows(0, "true", "inbox_notices")

		owner.exec("grant insert on inbox_notices to " + cfg.User)
		app.abandonRequest("order-8")
		owner.expireKeys()
		app.purgeAll()
		owner.wantRows(1, "true", "inbox_notices")
	})
}
