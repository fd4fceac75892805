package database_test

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// busyMinutes leaves dead rows, and uses a transaction id for each.
const busyMinutes = `set local synchronous_commit = off;
do $$ begin for n in 1..110000 loop begin
  insert into inbox_outbox (destination, lane, message_id, created_at) values ('orders', n, '', now());
exception when unique_violation then null; end; end loop; end $$;
delete from inbox_outbox;
select pg_stat_force_next_flush()`

// vacuumCause begins to hold back vacuum. It returns how the cause must be named, and a function that ends it.
type vacuumCause func(t *testing.T, primary *servers.Own) (name string, end func())

func execOn(t *testing.T, conn *pgx.Conn, statements string) {
	t.Helper()
	kit.OrFatal(conn.Exec(t.Context(), statements))(t)
}

func valueOn(t *testing.T, conn *pgx.Conn, query string) (value string) {
	t.Helper()
	if err := conn.QueryRow(t.Context(), query).Scan(&value); err != nil {
		t.Fatal(err)
	}
	return value
}

const takeSnapshot = "begin isolation level repeatable read; select 1"

func openTransaction(database, statements string) vacuumCause {
	return func(t *testing.T, primary *servers.Own) (string, func()) {
		address := kit.OrFatal(url.Parse(primary.Address))(t)
		address.Path = database
		conn := kit.ConnectTo(t, address.String())
		execOn(t, conn, statements)
		return fmt.Sprint("transaction of process ", conn.PgConn().PID()), func() { execOn(t, conn, "rollback") }
	}
}

func preparedTransaction(t *testing.T, primary *servers.Own) (string, func()) {
	conn := kit.ConnectTo(t, primary.Address)
	execOn(t, conn, "begin; create table kept (); prepare transaction 'a secret'")
	return "prepared transaction " + valueOn(t, conn, "select transaction::text from pg_prepared_xacts"), func() { execOn(t, conn, "rollback prepared 'a secret'") }
}

func queryOnStandby(slot string) vacuumCause {
	return func(t *testing.T, primary *servers.Own) (string, func()) {
		onPrimary := kit.ConnectTo(t, primary.Address)
		onStandby := kit.ConnectTo(t, servers.OwnStandby(t, primary).Address)
		holder := "select max('standby at process ' || pid) from pg_stat_replication where backend_xmin is not null"
		if slot != "" {
			execOn(t, onPrimary, "select pg_create_physical_replication_slot('"+slot+"')")
			holder = "select max('replication slot ' || slot_name) from pg_replication_slots where xmin is not null"
		}
		for _, setting := range []string{"primary_slot_name = '" + slot + "'", "hot_standby_feedback = on", "wal_receiver_status_interval = 1"} {
			execOn(t, onStandby, "alter system set "+setting)
		}
		execOn(t, onStandby, "select pg_reload_conf()")
		execOn(t, onStandby, takeSnapshot)
		var name string
		kit.Eventually(t, time.Minute, "the feedback arrives", func() bool {
			name = valueOn(t, onPrimary, "select coalesce(("+holder+"), '')")
			return name != ""
		})
		return name, func() { execOn(t, onStandby, "rollback") }
	}
}

// Each case has its own server, because the oldest transaction of a shared one may be another test's.
func TestVacuumIsHeldBack(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, cause := range map[string]vacuumCause{
		"a snapshot":                   openTransaction("postgres", takeSnapshot+" as secret"),
		"a writer in another database": openTransaction("template1", "begin; select pg_current_xact_id() as secret"),
		"a prepared transaction":       preparedTransaction,
		"a standby":                    queryOnStandby(""),
		"a slot":                       queryOnStandby("reports"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "a snapshot" {
				testenv.FullOnly(t)
			}
			primary := servers.OwnPostgres(t)
			d := newGrantedDatabase(t, primary.Address)
			parts := []*watchedPart{d.startRelay(), d.startConsumer()}
			want, end := cause(t, primary)
			if found := d.check("vacuum_held"); len(found) > 0 {
				t.Errorf("while it is young: %+v", found)
			}

			d.exec(busyMinutes)
			for _, part := range parts {
				kit.Eventually(t, time.Minute, "Health and the log name the "+want, func() bool {
					return kit.Holds(part.warnings(), want, "vacuum", " transactions") && kit.Holds(part.log.String(), want, "code=vacuum_held")
				})
				if !part.Health().Ready() || strings.Contains(part.log.String(), "secret") {
					t.Errorf("the problems are %q, and the log is\n%s", part.Health().Problems(), &part.log)
				}
			}
			found := d.check("vacuum_held")
			if len(found) != 1 || found[0].Severity != inbox.SeverityWarning || !strings.Contains(found[0].Setting, want) {
				t.Fatalf("check finds %+v", found)
			}
			advised := regexp.MustCompile("`(select .*)`").FindStringSubmatch(found[0].Advice)[1]
			if n := kit.Count(t, d.openPool(), "select count(*) from ("+advised+") as advised"); n != 1 {
				t.Errorf("%s returns %d rows", advised, n)
			}

			end()
			for _, part := range parts {
				kit.Eventually(t, time.Minute, "the warning ends", func() bool {
					return !kit.Holds(part.warnings(), "vacuum") && kit.Holds(part.log.String(), "vacuum is no longer held back")
				})
			}
			if found := d.check("vacuum_held"); len(found) > 0 && found[0].Severity != inbox.SeverityInfo {
				t.Errorf("afterwards: %+v", found)
			}
		})
	}
}

// Some administrators take the statistics views away.
func TestRoleWithoutStatisticsViews(t *testing.T) {
	t.Parallel()
	for name, server := range map[string]func(testing.TB) string{"15": servers.Postgres, "19": servers.Postgres19} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newGrantedDatabase(t, server(t))
			if found := d.check("vacuum_unchecked"); len(found) > 0 {
				t.Errorf("with the views: %+v", found)
			}
			d.exec(tenantPolicy("inbox_outbox") + "revoke select on pg_stat_activity from public")
			if found := d.check("vacuum_unchecked"); len(found) != 1 || found[0].Severity != inbox.SeverityInfo {
				t.Errorf("without them: %+v", found)
			}
			relay := d.startRelay()
			kit.Eventually(t, time.Minute, "the policy is still reported", func() bool { return kit.Holds(relay.warnings(), "inbox_outbox") })
		})
	}
}
