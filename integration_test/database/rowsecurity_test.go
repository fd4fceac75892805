package database_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

const addFifty = `insert into inbox_outbox (tenant, destination, lane, message_id, created_at)
select 'acme', 'orders', n, n::text, now() from generate_series(1, 50) as n`

func tenantPolicy(table string) string {
	return fmt.Sprintf(`alter table %[1]s enable row level security;
create policy tenants on %[1]s using (tenant = current_setting('app.tenant', true));`, table)
}

func settingsOf(found []inbox.Finding) (settings []string) {
	for _, f := range found {
		settings = append(settings, strings.TrimPrefix(f.Setting, "public."))
	}
	slices.Sort(settings)
	return settings
}

// The tables come from the catalog, so a new migration's are included.
func TestEveryCheckCoversEveryTable(t *testing.T) {
	t.Parallel()
	d := newGrantedDatabase(t, servers.Postgres(t))
	rows := kit.OrFatal(d.owner.Query(t.Context(), `select tablename::text from pg_tables where tablename like 'inbox%' order by tablename collate "C"`))(t)
	all := kit.OrFatal(pgx.CollectRows(rows, pgx.RowTo[string]))(t)
	for _, table := range all { // inbox_guard precedes the table to which it refers.
		d.exec(fmt.Sprintf("alter table %s set unlogged, set (autovacuum_enabled = off), enable row level security", table))
	}
	d.exec("create policy some_rows on inbox_schema using (only_row)")
	for _, code := range []string{"row_security", "unlogged", "autovacuum"} {
		if got := settingsOf(d.check(code)); !slices.Equal(got, all) {
			t.Errorf("%s names %q, want %q", code, got, all)
		}
	}
}

func TestChecksOfOutboxTables(t *testing.T) {
	t.Parallel()
	const secure = "alter table inbox_outbox enable row level security; "
	const allowAll = secure + "create policy service on inbox_outbox to {role} using (true); "
	for name, c := range map[string]struct{ sql, want string }{
		"no privileges":                  {sql: secure + "alter table inbox_outbox set unlogged; revoke all on inbox_outbox, inbox_outbox_leases, inbox_scheduled from {role}"},
		"some privileges":                {"revoke delete on inbox_outbox from {role}", "[info outbox_privileges role]"},
		"unlogged messages":              {"alter table inbox_scheduled set unlogged", "[error unlogged public.inbox_scheduled]"},
		"no key":                         {"alter table inbox_pauses drop constraint inbox_pauses_pkey", "[warning unique public.inbox_pauses]"},
		"an exempt role":                 {sql: secure + "alter role {role} bypassrls"},
		"a policy that allows every row": {sql: allowAll + "create policy tenants on inbox_outbox using (tenant = 'acme')"},
		"a policy for each command": {
			sql: secure + `create policy r on inbox_outbox for select using (true); create policy a on inbox_outbox for insert with check (true);
create policy w on inbox_outbox for update using (true); create policy d on inbox_outbox for delete using (true)`,
		},
		"a policy only for reads": {secure + "create policy r on inbox_outbox for select using (true)", "[warning row_security public.inbox_outbox]"},
		"a policy for another role": {
			secure + "create policy other on inbox_outbox to pg_monitor using (true)", "[warning row_security public.inbox_outbox]",
		},
		"a restrictive policy": {
			allowAll + "create policy tenants on inbox_outbox as restrictive using (tenant = 'acme')", "[warning row_security public.inbox_outbox]",
		},
		"a policy that fails": {
			secure + "create policy tenants on inbox_outbox using (tenant = current_setting('app.tenant')); " + addFifty, "[warning row_security public.inbox_outbox]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testenv.Slow(t)
			d := newGrantedDatabase(t, servers.Postgres(t))
			d.exec(c.sql)
			var got string
			for _, f := range d.check("privileges", "outbox_privileges", "unlogged", "unique", "row_security") {
				got += fmt.Sprintf("[%s %s %s]", f.Severity, f.Code, strings.Fields(f.Setting)[0])
			}
			if got != c.want {
				t.Errorf("found %s, want %s", got, c.want)
			}
		})
	}
}

func TestRelayReportsAPolicy(t *testing.T) {
	t.Parallel()
	d := newGrantedDatabase(t, servers.Postgres(t))
	d.exec(tenantPolicy("inbox_outbox") + addFifty)
	relay := d.startRelay()
	kit.Eventually(t, time.Minute, "Health names the table", func() bool { return kit.Holds(relay.warnings(), "row-level security", "inbox_outbox") })
	h := relay.Health()
	if h.Work.State != driver.Stuck || !strings.Contains(h.Work.Reason, "inbox_outbox") || !h.Ready() || relay.published.Load() > 0 {
		t.Errorf("%d messages are published, and the state is %+v, with the problems %q", relay.published.Load(), h.Work, h.Problems())
	}
	if !kit.Holds(relay.log.String(), "code=row_security", "inbox_outbox") {
		t.Errorf("the log is\n%s", &relay.log)
	}

	// The policy is meant: the relay serves one tenant.
	d.exec("alter policy tenants on inbox_outbox using (tenant = 'acme')")
	kit.Eventually(t, time.Minute, "the relay is not stuck", func() bool {
		return relay.published.Load() == 50 && relay.Health().Work.State != driver.Stuck
	})
}

func TestPolicyComesAndGoes(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	d := newGrantedDatabase(t, servers.Postgres(t))
	relay := d.startRelay()
	consumer := d.startConsumer()
	accepting := d.startConsumer("row_security")
	d.exec(tenantPolicy("inbox_parked") + tenantPolicy("inbox_scheduled"))
	for table, part := range map[string]*watchedPart{"inbox_parked": consumer, "inbox_scheduled": relay} {
		want := "row-level security may hide rows of " + table + " from"
		kit.Eventually(t, time.Minute, "the state, a warning and the log name only "+table, func() bool {
			return kit.Holds(part.Health().Work.Reason, want) && kit.Holds(part.warnings(), want) && kit.Holds(part.log.String(), "code=row_security")
		})
	}
	kit.Eventually(t, time.Minute, "the accepted finding is logged", func() bool { return kit.Holds(accepting.log.String(), "code=row_security severity=info") })
	if h := accepting.Health(); h.Work.Reason != "" || kit.Holds(accepting.warnings(), "row-level") {
		t.Errorf("although the finding is accepted: %+v, %q", h.Work, h.Warnings())
	}

	d.exec("alter table inbox_parked disable row level security; alter table inbox_scheduled disable row level security")
	for _, part := range []*watchedPart{consumer, relay} {
		kit.Eventually(t, time.Minute, "the warning ends", func() bool { return !kit.Holds(part.warnings(), "row-level") && part.Health().Work.Reason == "" })
	}
}
