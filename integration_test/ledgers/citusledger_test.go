package ledgers_test

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// Four processes, on both stores and with and without batches, book the events of 100 tenants from Kafka
// and pass them on through the outbox. The events come in steps, and a fault hits the middle of each step.
// Meanwhile the purge deletes expired keys that lie between the live ones. In the end:
//
//  1. Each event has one effect and one key, and each account has its balance and got its events in order.
//  2. Each event was published, under one id, and first in its account's order.
//  3. No expired key, parked message, dead letter or prepared transaction is left.
//  4. No fault has used an attempt.
//
// ACKAFTER_TEST_SEED repeats the events and the faults of an earlier run.
func TestCitusLedger(t *testing.T) { //nolint:paralleltest // It crashes the cluster.
	l := newCitusLedger(t)
	kill, worker := citusFault{"kill -9 of a consumer", l.killConsumer}, citusFault{"crash of a worker", l.crashWorker}
	coordinator, move := citusFault{"crash of the coordinator", l.crashCoordinator}, citusFault{"move of a shard", l.moveShard}
	faults := kit.Deck[citusFault]{All: slices.Concat(slices.Repeat([]citusFault{kill}, 4), slices.Repeat([]citusFault{worker, coordinator, move}, 2))}
	began := time.Now()
	for step := range faults.All {
		l.step(step, kit.LedgerEvents/len(faults.All), faults.Draw(l.Random))
	}
	l.Await("all is acked, published and purged", func() bool {
		return l.In.Lag(l.In.Name) == 0 && l.count(`select (select count(*) from inbox_outbox)
			+ (select count(*) from inbox_parked where state <> 'dead') + (select count(*) from inbox where consumer = 'retired')`) == 0
	})
	for _, p := range l.Processes {
		if err := p.Process.End(syscall.SIGTERM); err != nil {
			t.Errorf("%s stopped with %v", p.Name, err)
		}
	}
	l.checkTables()
	published := l.CheckPublished()
	outcomes := l.CheckAttempts()
	t.Logf("%d events and %d duplicates in %v; %d published; %d keys purged; %v",
		len(l.Events), l.Duplicates, time.Since(began).Round(time.Second), published, len(faults.All)*kit.LedgerExpiring, outcomes)
}

type citusFault struct {
	name string
	hit  func()
}

type citusLedger struct {
	*testing.T
	*citusCluster
	*kit.KafkaLedger
}

func newCitusLedger(t *testing.T) *citusLedger {
	t.Helper()
	l := &citusLedger{t, newCitus(t, pgtest.Schema), kit.NewKafkaLedger(t)}
	l.colocate("effects", "id text not null, fails boolean not null, attempt int not null")
	l.exec("alter table effects replica identity full") // A move needs that or a primary key, which would hide a doubled effect.
	l.colocate("accounts", `account int, balance bigint not null default 0, events int not null default 0,
		misplaced int not null default 0, primary key (tenant, account)`)
	l.exec("insert into accounts select 'tenant-' || t, a from generate_series(0, $1 - 1) t, generate_series(0, $2 - 1) a", kit.LedgerTenants, kit.LedgerAccounts)
	for name, s := range map[string]kit.LedgerSetup{
		"pgx": {Relay: true}, "pgx with batches": {BatchSize: 20}, "sql": {SQL: true, Relay: true}, "sql with batches": {SQL: true, BatchSize: 20},
	} {
		// By default a session keeps one connection per worker, and opens the others anew for each query of the relay.
		s.Database = l.url + "&citus.max_cached_conns_per_worker=4"
		l.StartProcess(name, s)
	}
	slices.SortFunc(l.Processes, func(a, b *kit.ChaosConsumer) int { return strings.Compare(a.Name, b.Name) })
	l.Victims.All = l.Processes
	return l
}

// step sends events, and causes the fault when a random part of them is booked. So the fault meets
// traffic however fast the machine is.
func (l *citusLedger) step(step, events int, fault citusFault) {
	l.Await("each process is in the group", l.GroupIsWhole)
	began, at := time.Now(), len(l.Events)+events/20+l.Random.IntN(events/4)
	l.Send(events)
	l.Await("the step has begun", func() bool { return l.booked() >= at })
	l.addExpiring(step)
	expiring := l.expiring()
	fault.hit()
	hit := time.Since(began)
	// Asking Kafka first takes load off the cluster.
	l.Await("the step is booked after the "+fault.name, func() bool { return l.In.Lag(l.In.Name) == 0 && l.booked() >= len(l.Events) })
	l.Logf("step %d: %s after event %d, over after %v, all booked after %v; keys to purge: %d before, %d after",
		step, fault.name, at, hit.Round(100*time.Millisecond), time.Since(began).Round(100*time.Millisecond), expiring, l.expiring())
}

// addExpiring adds keys of another consumer that expire during the next five seconds. They have the tenants
// and ids of live keys, and their ctids are those of live keys in other shards.
func (l *citusLedger) addExpiring(step int) {
	l.exec(`insert into inbox (tenant, consumer, message_key, source, position, processed_at, expires_at)
select 'tenant-' || i % $3, 'retired', i / $3 % $4 || '-' || i / $3 / $4, 'kafka:retired/0', i, now(), now() + i % $2 * interval '5 seconds' / $2
from generate_series($1::int * $2::int, ($1 + 1) * $2 - 1) as i`, step, kit.LedgerExpiring, kit.LedgerTenants, kit.LedgerAccounts)
}

func (l *citusLedger) expiring() int {
	return l.count("select count(*) from inbox where consumer = 'retired'")
}

func (l *citusLedger) booked() int { return l.count("select sum(events)::bigint from accounts") }

// awaitFlow returns just after one of the processes has reported an outcome, and fails if no event is left then.
func (l *citusLedger) awaitFlow(processes ...*kit.ChaosConsumer) {
	l.Helper()
	reported := func() (size int64) {
		for _, p := range processes {
			if info, err := os.Stat(p.Events); err == nil {
				size += info.Size()
			}
		}
		return size
	}
	before := reported()
	l.Await("messages flow", func() bool {
		if l.booked() >= len(l.Events) {
			l.Fatal("the step was booked before its fault")
		}
		return reported() > before
	})
}

func (l *citusLedger) killConsumer() {
	p := l.Victims.Draw(l.Random)
	l.awaitFlow(p)
	if err := p.Process.End(syscall.SIGKILL); err == nil {
		l.Fatalf("%s had ended before it was killed", p.Name)
	}
	p.Process.Start()
	p.Process.AwaitReady(p.Process.Current.Load())
}

type citusShard struct {
	ID int64
	citusNode
}

func (l *citusLedger) randomShard() citusShard {
	shards := citusRows[citusShard](l.citusCluster, "select shardid, nodename, nodeport from citus_shards where table_name = 'inbox'::regclass order by shardid")
	return shards[l.Random.IntN(len(shards))]
}

func (l *citusLedger) crashWorker() { l.crashInFlow(l.randomShard().citusNode) }

func (l *citusLedger) crashCoordinator() { l.crashInFlow(l.coordinator) }

func (l *citusLedger) crashInFlow(n citusNode) {
	l.awaitFlow(l.Processes...)
	l.crash(n)
	// Citus would do this within a minute. Until then, prepared transactions keep their locks.
	if recovered := l.count("select recover_prepared_transactions()"); recovered > 0 {
		l.Logf("recovered %d prepared transactions", recovered)
	}
}

// moveShard moves a shard of all tables by logical replication, so writes go on.
func (l *citusLedger) moveShard() {
	shard := l.randomShard()
	others := slices.DeleteFunc(slices.Clone(l.workers), func(n citusNode) bool { return n == shard.citusNode })
	to := others[l.Random.IntN(len(others))]
	l.awaitFlow(l.Processes...)
	before := l.booked()
	l.exec("select citus_move_shard_placement($1, $2::text, $3, $4::text, $5, 'auto')", shard.ID, shard.Host, shard.Port, to.Host, to.Port)
	during := l.booked() - before
	if l.Logf("%d events were booked during the move, and %d were left", during, len(l.Events)-before-during); during == 0 {
		l.Error("the move met no traffic")
	}
	if l.count("select count(*) from citus_shards where shardid = $1 and nodename = $2 and nodeport = $3", shard.ID, to.Host, to.Port) != 1 {
		l.Errorf("shard %d is not on %v", shard.ID, to)
	}
}

func (l *citusLedger) checkTables() {
	type key struct{ Tenant, ID string }
	for _, query := range []string{"select tenant, id from effects", "select tenant, message_key from inbox"} {
		surplus := map[key]int{}
		for _, k := range citusRows[key](l.citusCluster, query) {
			surplus[k]++
		}
		for _, e := range l.Events {
			surplus[key{e.Tenant, e.ID}]--
		}
		if maps.DeleteFunc(surplus, func(_ key, n int) bool { return n == 0 }); len(surplus) > 0 {
			l.Errorf("%s: %d keys have too many or too few rows: %.1000s", query, len(surplus), fmt.Sprint(surplus))
		}
	}
	for _, a := range citusRows[kit.LedgerAccount](l.citusCluster, "select tenant || '/' || account, balance, events, misplaced from accounts") {
		if want := l.Accounts[a.Lane]; a != want {
			l.Errorf("account %+v, want %+v", a, want)
		}
	}
	for _, rows := range []string{"inbox where status <> 'done'", "inbox_parked", "inbox_outbox", "effects where attempt <> 1 + fails::int"} {
		if n := l.count("select count(*) from " + rows); n != 0 {
			l.Errorf("%d rows in %s", n, rows)
		}
	}
	for _, n := range l.nodes() {
		if left := l.on(n, "select count(*) from pg_prepared_xacts"); left != "0" {
			l.Errorf("%s prepared transactions on %v", left, n)
		}
	}
}
