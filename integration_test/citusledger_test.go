package integration_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/outbox"
)

const (
	ledgerTenants  = 100
	ledgerAccounts = 5 // of each tenant
	ledgerEvents   = 50_000
	ledgerExpiring = 2_000 // keys that each step adds for the purge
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
	faults := deck[citusFault]{all: slices.Concat(slices.Repeat([]citusFault{kill}, 4), slices.Repeat([]citusFault{worker, coordinator, move}, 2))}
	began := time.Now()
	for step := range faults.all {
		l.step(step, ledgerEvents/len(faults.all), faults.draw(l.random))
	}
	l.await("all is acked, published and purged", func() bool {
		return l.in.lag(l.in.name) == 0 && l.count(`select (select count(*) from inbox_outbox)
			+ (select count(*) from inbox_parked where state <> 'dead') + (select count(*) from inbox where consumer = 'retired')`) == 0
	})
	for _, p := range l.processes {
		if err := p.process.end(syscall.SIGTERM); err != nil {
			t.Errorf("%s stopped with %v", p.name, err)
		}
	}
	l.checkTables()
	published := l.checkPublished()
	outcomes := l.checkAttempts()
	t.Logf("%d events and %d duplicates in %v; %d published; %d keys purged; %v",
		len(l.events), l.duplicates, time.Since(began).Round(time.Second), published, len(faults.all)*ledgerExpiring, outcomes)
}

type citusFault struct {
	name string
	hit  func()
}

type citusLedger struct {
	*citusCluster
	random    *rand.Rand
	in, out   *topic
	processes []*chaosConsumer
	victims   deck[*chaosConsumer]

	events     []citusEvent // those sent so far, without duplicates
	duplicates int
	accounts   map[string]citusAccount // what they add up to, by lane
}

type citusAccount struct {
	Lane                       string
	Balance, Events, Misplaced int
}

func newCitusLedger(t *testing.T) *citusLedger {
	t.Helper()
	c, seed := newCitus(t, pgtest.Schema), chaosSeed(t)
	t.Logf("ACKAFTER_TEST_SEED=%d", seed)
	brokers := servers.Kafka(t)
	l := &citusLedger{
		citusCluster: c, random: rand.New(rand.NewPCG(seed, 1)), accounts: map[string]citusAccount{},
		in: newTopic(t, brokers, 8), out: newTopic(t, brokers, 1),
	}
	l.colocate("effects", "id text not null, fails boolean not null, attempt int not null")
	l.exec("alter table effects replica identity full") // A move needs that or a primary key, which would hide a doubled effect.
	l.colocate("accounts", `account int, balance bigint not null default 0, events int not null default 0,
		misplaced int not null default 0, primary key (tenant, account)`)
	l.exec("insert into accounts select 'tenant-' || t, a from generate_series(0, $1 - 1) t, generate_series(0, $2 - 1) a", ledgerTenants, ledgerAccounts)
	for name, s := range map[string]citusSetup{
		"pgx": {Relay: true}, "pgx with batches": {BatchSize: 20}, "sql": {SQL: true, Relay: true}, "sql with batches": {SQL: true, BatchSize: 20},
	} {
		l.startProcess(name, s)
	}
	slices.SortFunc(l.processes, func(a, b *chaosConsumer) int { return strings.Compare(a.name, b.name) })
	l.victims.all = l.processes
	return l
}

func (l *citusLedger) startProcess(name string, s citusSetup) {
	self, err := os.Executable()
	if err != nil {
		l.Fatal(err)
	}
	dir := l.TempDir()
	// By default a session keeps one connection per worker, and opens the others anew for each query of the relay.
	s.Database = l.url + "&citus.max_cached_conns_per_worker=4"
	s.Kafka, s.In, s.Out, s.Events = l.in.brokers, l.in.name, l.out.name, filepath.Join(dir, "events")
	setup, err := json.Marshal(s)
	if err != nil {
		l.Fatal(err)
	}
	p := &chaosConsumer{name: name, events: s.Events, process: &process{
		t: l.T, path: self, log: filepath.Join(dir, "child.log"), env: []string{"ACKAFTER_CHILD=citus", envCitus + "=" + string(setup)},
	}}
	l.Cleanup(func() {
		if l.Failed() {
			l.Logf("the end of the log of %s:\n%s", name, p.process.tail())
		}
	})
	p.process.start()
	l.processes = append(l.processes, p)
}

// step sends events, and causes the fault when a random part of them is booked. So the fault meets
// traffic however fast the machine is.
func (l *citusLedger) step(step, events int, fault citusFault) {
	l.await("each process is in the group", l.groupIsWhole)
	began, at := time.Now(), len(l.events)+events/20+l.random.IntN(events/4)
	l.send(events)
	l.await("the step has begun", func() bool { return l.booked() >= at })
	l.addExpiring(step)
	expiring := l.expiring()
	fault.hit()
	hit := time.Since(began)
	// Asking Kafka first takes load off the cluster.
	l.await("the step is booked after the "+fault.name, func() bool { return l.in.lag(l.in.name) == 0 && l.booked() >= len(l.events) })
	l.Logf("step %d: %s after event %d, over after %v, all booked after %v; keys to purge: %d before, %d after",
		step, fault.name, at, hit.Round(100*time.Millisecond), time.Since(began).Round(100*time.Millisecond), expiring, l.expiring())
}

func (l *citusLedger) groupIsWhole() bool {
	r, err := l.in.client.DescribeGroups(l.Context(), &kafka.DescribeGroupsRequest{GroupIDs: []string{l.in.name}})
	return err == nil && len(r.Groups) == 1 && r.Groups[0].GroupState == "Stable" && len(r.Groups[0].Members) == len(l.processes)
}

// send produces new events. One in ten is followed by a duplicate, of itself or of any earlier one.
func (l *citusLedger) send(events int) {
	var records []kafka.Message
	add := func(e citusEvent) {
		body, err := json.Marshal(e)
		if err != nil {
			l.Fatal(err)
		}
		records = append(records, kafka.Message{Key: e.lane(), Value: body, Headers: []kafka.Header{{Key: "tenant", Value: []byte(e.Tenant)}}})
	}
	for range events {
		e := citusEvent{
			Tenant: fmt.Sprint("tenant-", l.random.IntN(ledgerTenants)), Account: l.random.IntN(ledgerAccounts),
			Amount: 1 + l.random.IntN(1000), Fails: l.random.IntN(250) == 0,
		}
		lane := string(e.lane())
		a := l.accounts[lane]
		e.ID, e.Number = fmt.Sprintf("%d-%d", e.Account, a.Events), a.Events
		l.accounts[lane] = citusAccount{Lane: lane, Balance: a.Balance + e.Amount, Events: a.Events + 1}
		l.events = append(l.events, e)
		add(e)
		if l.random.IntN(10) == 0 {
			add([]citusEvent{e, l.events[l.random.IntN(len(l.events))]}[l.random.IntN(2)])
			l.duplicates++
		}
	}
	transport := &kafka.Transport{}
	defer transport.CloseIdleConnections()
	w := &kafka.Writer{
		Addr: kafka.TCP(l.in.brokers...), Topic: l.in.name, Transport: transport, Balancer: &kafka.Hash{},
		RequiredAcks: kafka.RequireAll, BatchSize: len(records), BatchTimeout: 10 * time.Millisecond,
	}
	defer w.Close()
	if err := w.WriteMessages(l.Context(), records...); err != nil {
		l.Fatal(err)
	}
}

// addExpiring adds keys of another consumer that expire during the next five seconds. They have the tenants
// and ids of live keys, and their ctids are those of live keys in other shards.
func (l *citusLedger) addExpiring(step int) {
	l.exec(`insert into inbox (tenant, consumer, message_key, source, position, processed_at, expires_at)
select 'tenant-' || i % $3, 'retired', i / $3 % $4 || '-' || i / $3 / $4, 'kafka:retired/0', i, now(), now() + i % $2 * interval '5 seconds' / $2
from generate_series($1::int * $2::int, ($1 + 1) * $2 - 1) as i`, step, ledgerExpiring, ledgerTenants, ledgerAccounts)
}

func (l *citusLedger) expiring() int {
	return l.count("select count(*) from inbox where consumer = 'retired'")
}

func (l *citusLedger) booked() int { return l.count("select sum(events)::bigint from accounts") }

// await waits for ok, and fails at once if a process has ended by itself.
func (l *citusLedger) await(what string, ok func() bool) {
	l.Helper()
	eventually(l.T, citusPatience, what, func() bool {
		for _, p := range l.processes {
			if state := p.process.state(); state != nil {
				l.Fatalf("%s ended by itself: %v", p.name, state)
			}
		}
		return ok()
	})
}

// awaitFlow returns just after one of the processes has reported an outcome, and fails if no event is left then.
func (l *citusLedger) awaitFlow(processes ...*chaosConsumer) {
	l.Helper()
	reported := func() (size int64) {
		for _, p := range processes {
			if info, err := os.Stat(p.events); err == nil {
				size += info.Size()
			}
		}
		return size
	}
	before := reported()
	l.await("messages flow", func() bool {
		if l.booked() >= len(l.events) {
			l.Fatal("the step was booked before its fault")
		}
		return reported() > before
	})
}

func (l *citusLedger) killConsumer() {
	p := l.victims.draw(l.random)
	l.awaitFlow(p)
	if err := p.process.end(syscall.SIGKILL); err == nil {
		l.Fatalf("%s had ended before it was killed", p.name)
	}
	p.process.start()
	p.process.awaitReady(p.process.current.Load())
}

type citusShard struct {
	ID int64
	citusNode
}

func (l *citusLedger) randomShard() citusShard {
	shards := citusRows[citusShard](l.citusCluster, "select shardid, nodename, nodeport from citus_shards where table_name = 'inbox'::regclass order by shardid")
	return shards[l.random.IntN(len(shards))]
}

func (l *citusLedger) crashWorker()      { l.crashInFlow(l.randomShard().citusNode) }
func (l *citusLedger) crashCoordinator() { l.crashInFlow(l.coordinator) }

func (l *citusLedger) crashInFlow(n citusNode) {
	l.awaitFlow(l.processes...)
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
	to := others[l.random.IntN(len(others))]
	l.awaitFlow(l.processes...)
	before := l.booked()
	l.exec("select citus_move_shard_placement($1, $2::text, $3, $4::text, $5, 'auto')", shard.ID, shard.Host, shard.Port, to.Host, to.Port)
	during := l.booked() - before
	if l.Logf("%d events were booked during the move, and %d were left", during, len(l.events)-before-during); during == 0 {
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
		for _, e := range l.events {
			surplus[key{e.Tenant, e.ID}]--
		}
		if maps.DeleteFunc(surplus, func(_ key, n int) bool { return n == 0 }); len(surplus) > 0 {
			l.Errorf("%s: %d keys have too many or too few rows: %.1000s", query, len(surplus), fmt.Sprint(surplus))
		}
	}
	for _, a := range citusRows[citusAccount](l.citusCluster, "select tenant || '/' || account, balance, events, misplaced from accounts") {
		if want := l.accounts[a.Lane]; a != want {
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

// checkPublished reads what the relays have published, and returns the number of records.
func (l *citusLedger) checkPublished() int64 {
	ctx, cancel := context.WithTimeout(l.Context(), citusPatience)
	defer cancel()
	end, err := l.out.end(ctx, l.out.name, 0)
	if err != nil {
		l.Fatal(err)
	}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: l.out.brokers, Topic: l.out.name, MaxWait: 100 * time.Millisecond})
	defer reader.Close()
	ids, next := map[citusEvent]string{}, map[string]int{}
	var wrong []string
	for reader.Offset() < end {
		m, err := reader.ReadMessage(ctx)
		var e citusEvent
		if err == nil {
			err = json.Unmarshal(m.Value, &e)
		}
		if err != nil {
			l.Fatal(err)
		}
		id := string(m.Headers[slices.IndexFunc(m.Headers, func(h kafka.Header) bool { return h.Key == outbox.HeaderID })].Value)
		if first, repeated := ids[e]; repeated {
			if first != id {
				wrong = append(wrong, fmt.Sprintf("%+v has two ids", e))
			}
			continue
		}
		if want := next[string(m.Key)]; e.Number != want {
			wrong = append(wrong, fmt.Sprintf("%+v came in place of number %d", e, want))
		}
		ids[e], next[string(m.Key)] = id, e.Number+1
	}
	for _, e := range l.events {
		if ids[e] == "" {
			wrong = append(wrong, fmt.Sprintf("%+v is missing", e))
		}
	}
	if len(wrong) > 0 || len(ids) != len(l.events) {
		l.Errorf("%d of %d events were published, with %d errors: %q", len(ids), len(l.events), len(wrong), wrong[:min(len(wrong), 10)])
	}
	return end
}

// checkAttempts reads what the processes have reported, and returns how often each thing happened.
func (l *citusLedger) checkAttempts() map[string]int {
	seen, used := map[string]int{}, map[string]int{}
	for _, p := range l.processes {
		events, err := os.ReadFile(p.events)
		if err != nil {
			l.Fatal(err)
		}
		for line := range bytes.Lines(events) {
			var e chaosEvent
			if err := json.Unmarshal(line, &e); err != nil {
				l.Fatalf("%s: %v", line, err)
			}
			seen[e.What]++
			failed := e.What == chaosRetry || e.What == string(inbox.WasParked) && e.Attempt > 0
			if failed && !strings.Contains(e.Reason, errCitusWanted.Error()) {
				used[p.name+": "+e.Reason]++
			}
		}
		log, err := os.ReadFile(p.process.log)
		if err != nil {
			l.Fatal(err)
		}
		for _, bad := range []string{"outbox: the broker refused", "WARNING: DATA RACE", "fatal error:", "\npanic:"} {
			if at := bytes.Index(log, []byte(bad)); at >= 0 {
				l.Errorf("%s: %s", p.name, log[at:min(len(log), at+3000)])
			}
		}
	}
	for reason, n := range used {
		l.Errorf("a fault used %d attempts in %s", n, reason)
	}
	if seen[string(inbox.WasParked)] == 0 || seen[chaosPause] == 0 {
		l.Errorf("no message was parked, or no consumer noticed a crash: %v", seen)
	}
	return seen
}
