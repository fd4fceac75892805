package main

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/schema/ownership"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/migrations"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// backlog fills the outbox. Message 1 is refused and holds message 2.
func backlog(term *terminal) {
	term.t.Helper()
	term.must("migrate", "up")
	for i, r := range []struct {
		destination, tenant, key, cause string
		lane                            int
	}{
		{"orders", "", "A1", "A1|paid", 1},
		{"orders", "", "A1", "A1|shipped", 1},
		{"orders", "acme", "B\x1b[2J\xff", "", 2},
		{"mail", "acme", "A1", "", 1},
	} {
		consumer := ""
		if r.cause != "" {
			consumer = "billing"
		}
		term.insert("inbox_outbox", []string{"id", "destination", "tenant", "broker_key", "consumer", "message_key", "lane", "message_id", "body", "created_at"},
			i+1, r.destination, r.tenant, []byte(r.key), consumer, r.cause, r.lane, fmt.Sprint("m", i+1), []byte("secret"), term.moment(ago(time.Duration(9-i)*time.Minute)))
	}
	db := term.open()
	defer db.Close()
	_, err := db.ExecContext(term.t.Context(), term.rebind("update inbox_outbox set attempts = 3, error = $1, retry_at = $2 where id = 1"), "too\nlarge", term.moment(ago(-time.Minute)))
	noError(term.t, err)
}

func commandLines(lines ...string) (all [][]string) {
	for _, line := range lines {
		all = append(all, strings.Fields(line))
	}
	return all
}

func TestOutbox(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		backlog(term)
		term.golden("outbox", commandLines(
			"outbox list", "outbox list --refused", "outbox list --limit 1 --after 1", "outbox list --key A1 --destination mail",
			"outbox list 1 3 --json", "outbox list --tenant nobody", "outbox list --tenant nobody --json",
			"outbox retry 2", "outbox retry --all --dry-run", "outbox retry --destination orders --json", "outbox list --destination orders",
			"outbox discard --tenant acme --dry-run", "outbox discard --tenant acme --limit 1 --yes", "outbox discard 1 99", "outbox discard 1",
			"outbox list --all", "outbox discard --all --yes", "outbox list",
		)...)
	})
}

func TestOutboxFlags(t *testing.T) {
	t.Parallel()
	term := onSQLite(t)
	backlog(term)
	for _, args := range append(commandLines(
		"", "discard", "discard --yes", "discard --yes --limit 5", "discard --yes --refused=false", "discard --yes --all=false", "discard --all",
		"discard --refused", "discard 1 --refused", "discard 0", "discard x", "discard 1 --limit 0", "retry", "retry --all --limit -1",
		"list --limit 0", "list --limit 10001", "list --after -1",
	), []string{"discard", "--yes", "--key", ""}) {
		if o := term.run(append([]string{"outbox"}, args...)...); o.code != exitUsage {
			t.Errorf("%q: exit code %d: %s", args, o.code, o.stderr)
		}
	}
	if n := term.count("select count(*) from inbox_outbox"); n != 4 {
		t.Errorf("%d messages are left, want 4", n)
	}
}

func TestOutboxInOtherCommands(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		backlog(term)
		term.run("stats").expect(t, exitOK, "OUTBOX DESTINATION  BACKLOG  REFUSED  OLDEST\nmail                1        0        6m ago\norders              3        1        9m ago\n")
		term.run("stats", "--json").expect(t, exitOK, `"destination": "orders"`, `"messages": 3`, `"refused": 1`, `"oldest": "2026-03-10T11:51:00Z"`)
		term.run("migrate", "down").expect(t, exitFailure, "0 stored keys, 0 parked messages and 4 unpublished outbox messages")

		term.run("forget", "A1|paid", "--consumer", "mailer").expect(t, exitNotFound)
		term.run("forget", "A1|paid").expect(t, exitOK, "would be erased: 1 outbox message, which will then never be published", "pass --yes")
		term.run("forget", "A1|paid", "--note", "jo", "--yes").expect(t, exitOK, "\nerased: 1 outbox message", `"outbox":1`)
		term.run("forget", "--tenant", "acme", "--json").expect(t, exitOK, `"outbox": 2`, `"done": false`)
		term.run("forget", "--tenant", "acme", "--note", "jo", "--yes", "--json").expect(t, exitOK, `"outbox": 2`, `"done": true`)
		term.run("migrate", "down", "--yes", "--json").expect(t, exitOK, `"outbox": 1`)
	})
}

func (term *terminal) backToVersion7() {
	term.t.Helper()
	term.exec(term.downFile("0015_repairs"), term.downFile("0014_registrations"), term.downFile("0013_notices"), term.downFile("0012_checkpoints"), term.downFile("0011_identity"), term.downFile("0010_oncall"), term.downFile("0009_flow"), term.downFile("0008_outbox"))
}

// downFile returns the SQL that undoes an additive migration.
func (term *terminal) downFile(name string) string {
	term.t.Helper()
	files := migrations.SQLite()
	if strings.HasPrefix(term.url, "postgres") {
		files = migrations.Postgres()
	} else if term.isMySQL() {
		files = migrations.MySQL()
	}
	down, err := fs.ReadFile(files, name+".down.sql")
	noError(term.t, err)
	return string(ownership.Unguarded(down))
}

func TestOldTablesAreRefusedUntilMigrated(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		orders(t, term)
		refused := func(version string) {
			t.Helper()
			for _, args := range commandLines(
				"migrate status", "stats", "check", "show A1|order.paid", "dead list", "dead retry 7", "pipeline list", "purge --dry-run", "actions",
				"forget A1|order.paid --note jo --yes", "outbox list", "outbox discard --all --dry-run", "pause billing", "consumer dismiss-losses billing",
			) {
				term.run(args...).expect(t, exitFailure, "have version "+version, "run `ackafter migrate up`")
			}
			if err := term.runBriefly(term.sqlStore()); !errors.Is(err, inbox.ErrSchemaVersion) {
				t.Errorf("Run on version %s: %v", version, err)
			}
		}
		term.exec(term.downFile("0015_repairs"), term.downFile("0014_registrations"))
		refused("13")
		term.run("migrate", "up").expect(t, exitOK, "from version 13")
		if !term.isMySQL() { // Its tables begin at version 10.
			term.backToVersion7()
			refused("7")
			term.run("migrate", "down").expect(t, exitFailure, "parked messages.\n", "not confirmed")
			term.run("migrate", "up").expect(t, exitOK, "from version 7")
		}
		term.run("stats", "--json").expect(t, exitOK, `"outbox": []`)
	})
}

// A role that was set up for version 7 has no privilege on the outbox, and may not migrate.
func TestRoleWithoutOutbox(t *testing.T) {
	t.Parallel()
	owner := onPostgres(t)
	orders(t, owner)
	owner.backToVersion7()
	role := fmt.Sprintf("cli_%x", rand.Uint64())
	owner.exec(fmt.Sprintf(`create role %[1]s login; grant usage on schema "%[2]s" to %[1]s;
		grant select, insert, update, delete on all tables in schema "%[2]s" to %[1]s`, role, owner.schema))
	defer owner.exec("drop owned by " + role + "; drop role " + role)
	address, err := url.Parse(owner.url)
	noError(t, err)
	address.User = url.User(role)
	term := &terminal{t: t, url: address.String(), schema: owner.schema}

	pool := pgtest.DB{URL: term.url}.Pool(t, func(c *pgxpool.Config) { c.MaxConns = 2 })
	pgxStore, err := inboxpgx.NewWithConfig(pool, &inboxpgx.Config{Schema: term.schema})
	noError(t, err)
	db := term.open()
	defer db.Close()
	sqlStore, err := inboxsql.New(db)
	noError(t, err)
	for _, err := range []error{pgxStore.Migrate(t.Context()), sqlStore.Migrate(t.Context())} {
		if !errors.Is(err, inbox.ErrSchemaVersion) {
			t.Errorf("Migrate: %v", err)
		}
	}
	term.run("migrate", "up").expect(t, exitFailure, "0008_outbox.up.sql", "42501")

	backlog(owner)
	owner.grant(role)
	term.run("check").lacks(t, "outbox", "tables_", "privileges", "denied")
	term.run("forget", "--tenant", "acme").expect(t, exitFailure, "42501", ".inbox_outbox to", ".inbox_scheduled to")
	term.run("forget", "A1|paid", "--note", "jo", "--yes").expect(t, exitFailure, "42501", `"complete":false`)
	term.run("outbox", "list").expect(t, exitFailure, "42501")

	// A role that sees the messages must not report that it has erased them.
	owner.exec("grant select on inbox_outbox, inbox_outbox_leases, inbox_scheduled to " + role)
	term.run("forget", "A1|paid", "--note", "jo", "--yes").expect(t, exitFailure, "42501", `"complete":false`)
	owner.exec("grant update, delete on inbox_outbox to " + role)
	owner.exec("grant insert on inbox_actions to " + role)
	term.run("outbox", "retry", "1").expect(t, exitOK)
	term.run("forget", "A1|paid", "--note", "jo", "--yes").expect(t, exitOK, "erased: 1 outbox message")
}
