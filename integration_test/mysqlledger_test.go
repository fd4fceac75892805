package integration_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
)

// Later steps are slow: after so many kills, the crash guard marks every message.
const fullLedgerSteps = 50

// Three processes, two with batches, book events from Kafka and pass them on through the outbox. Some handlers deadlock
// and ignore the error. Each step kills a process while it books, three steps also the server, and the purge deletes
// keys between the live ones. The expectations are those of TestCitusLedger.
//
// Two processes use REPEATABLE READ and one the default, as while a service changes its level.
func TestMySQLLedger(t *testing.T) { //nolint:paralleltest // It needs the whole machine.
	for name, start := range map[string]func(testing.TB) *servers.Own{"MySQL": servers.OwnMySQL, "MariaDB": servers.OwnMariaDB} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runMySQLLedger(t, start(t), sized(16, fullLedgerSteps))
		})
	}
}

// The same ledger on the source of package kafkafranz.
func TestFranzLedger(t *testing.T) { //nolint:paralleltest // It needs the whole machine.
	testenv.FullOnly(t)
	for _, kind := range kafkasource.OnFranz {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			runMySQLLedger(t, servers.OwnMariaDB(t), sized(12, fullLedgerSteps))
		})
	}
}

func runMySQLLedger(t *testing.T, server *servers.Own, steps int) {
	t.Helper()
	const eventsPerStep, expiring, forcedDeadlocks = 500, 200, 8
	crashSteps := []int{steps / 4, steps / 2, 3 * steps / 4}
	dsn, l := mysqltest.Migrated(t, server.Address), newKafkaLedger(t)
	db := mysqltest.Open(t, dsn)
	db.SetMaxIdleConns(0)
	number := func(query string) (n int) {
		if err := db.QueryRowContext(t.Context(), query).Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	count := func(from string) int { return number("select count(*) from " + from) }
	backlog := func() int { return len(l.events) - number("select coalesce(sum(events), 0) from accounts") }
	mysqltest.Exec(t, db, "create table effects (tenant varbinary(20), id varbinary(20), fails boolean, attempt int)",
		"create table accounts (lane varbinary(30) primary key, balance bigint, events int, misplaced int)",
		"create table totals (side int primary key, events int)", "insert into totals values (0, 0), (1, 0)")
	user := mysqltest.AsUser(t, dsn)
	for i, s := range []ledgerSetup{{Relay: true, Isolation: sql.LevelRepeatableRead}, {Relay: true, BatchSize: 20}, {BatchSize: 20, Isolation: sql.LevelRepeatableRead}} {
		s.MySQL, s.Database = true, user
		l.startProcess(fmt.Sprint("process ", i), s)
	}
	l.victims.all = l.processes
	l.await("each process is in the group", l.groupIsWhole)
	// Handlers deadlock with each other so rarely that a run may have no such case.
	for range forcedDeadlocks {
		l.forceDeadlock(db)
		l.await("the event is booked after its deadlock", func() bool { return backlog() <= 0 })
	}
	for step := range steps {
		l.await("each process is in the group", l.groupIsWhole)
		// Otherwise all kills would hit the first few events and their redeliveries.
		l.await("the processes keep up", func() bool { return backlog() <= 2*eventsPerStep })
		mysqltest.Exec(t, db, fmt.Sprintf(`insert into inbox (tenant, consumer, message_key, source, position, processed_at, expires_at)
select concat('tenant-', n %% %d), 'retired', concat(%d, '-', n), 'kafka:retired/0', n, 0, %d from %s`,
			ledgerTenants, step, time.Now().UnixMicro(), mysqltest.Series(expiring)))
		victim := l.victims.draw(l.random)
		reported := func() int64 { return orFatal(os.Stat(victim.events))(t).Size() }
		before := reported()
		l.send(eventsPerStep)
		l.await("the process books", func() bool { return reported() > before || backlog() <= 0 })
		if slices.Contains(crashSteps, step) {
			server.Crash(t)
			server.Start(t)
		}
		_ = victim.process.end(syscall.SIGKILL)
		victim.process.start()
		victim.process.awaitReady(victim.process.current.Load())
	}
	l.await("all is acked, published and purged", func() bool {
		return l.in.lag(l.in.name) == 0 && count("inbox_parked where state <> 'dead'")+count("inbox_outbox")+count("inbox where consumer = 'retired'") == 0
	})
	ignored := 0
	for _, p := range l.processes {
		if err := p.process.end(syscall.SIGTERM); err != nil {
			t.Errorf("%s stopped with %v", p.name, err)
		}
		ignored += bytes.Count(orFatal(os.ReadFile(p.process.log))(t), []byte(ignoredDeadlock))
	}
	for from, want := range l.rowsOnMySQL() {
		if got := count(from); got != want {
			t.Errorf("%d rows in %s, want %d", got, from, want)
		}
	}
	if ignored == 0 {
		t.Error("no handler met a deadlock")
	}
	t.Logf("%d events, %d duplicates, %d ignored deadlocks, %d published; %v", len(l.events), l.duplicates, ignored, l.checkPublished(), l.checkAttempts())
}

// forceDeadlock sends one event, and locks the totals in the opposite order to its handler.
// All earlier events must be booked.
func (l *kafkaLedger) forceDeadlock(db *sql.DB) {
	ctx, cancel := context.WithTimeout(l.Context(), citusPatience)
	defer cancel() // This rolls the transaction back.
	tx := orFatal(db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadUncommitted}))(l.T)
	exec := func(query string, args ...any) { orFatal(tx.ExecContext(ctx, query, args...))(l.T) }
	// InnoDB ends a deadlock by rolling back the transaction that has changed fewer rows.
	exec("insert into effects (attempt) select n from " + mysqltest.Series(100))
	e := l.newEvent(contendingAmount)
	exec(addToTotal, (e.Number+1)%2)
	l.produce(e)
	l.await("the handler has raised the other total", func() (raised bool) {
		if err := tx.QueryRowContext(ctx, "select min(events) = max(events) from totals").Scan(&raised); err != nil {
			l.Fatal(err)
		}
		return raised
	})
	exec(addToTotal, e.Number%2)
}

// rowsOnMySQL returns how many rows each FROM clause must have in the end.
func (l *kafkaLedger) rowsOnMySQL() map[string]int {
	contended := 0
	for _, e := range l.events {
		if e.contends() {
			contended++
		}
	}
	want := map[string]int{
		"effects": len(l.events), "(select distinct tenant, id from effects) as d": len(l.events), "inbox": len(l.events),
		"inbox_parked": 0, "effects where attempt <> 1 + fails": 0, fmt.Sprint("totals where events = ", contended): 2,
	}
	for _, a := range l.accounts {
		want[fmt.Sprintf("accounts where lane = '%s' and balance = %d and events = %d and misplaced = 0", a.Lane, a.Balance, a.Events)] = 1
	}
	return want
}

const (
	ignoredDeadlock  = "the handler ignores a deadlock"
	addToTotal       = "update totals set events = events + 1 where side = ?"
	contendingAmount = 20
)

// contends reports whether the handler updates both totals. Their order depends on the event.
func (e ledgerEvent) contends() bool { return e.Amount%contendingAmount == 0 }

func bookOnMySQL(ctx context.Context, tx ledgerTx, m *inbox.Message) error {
	var e ledgerEvent
	if err := json.Unmarshal(m.Body, &e); err != nil {
		return inbox.Permanent(err)
	}
	for side := 0; side < 2 && e.contends(); side++ {
		if err := tx.exec(ctx, addToTotal, (side+e.Number)%2); sqlstate.Equivalent(err) == "40P01" {
			fmt.Fprintln(os.Stderr, ignoredDeadlock)
		}
	}
	// The handler ignores all errors.
	_ = tx.exec(ctx, "insert into effects values (?, ?, ?, ?)", e.Tenant, e.ID, e.Fails, m.Attempt)
	_ = tx.exec(ctx, `insert into accounts values (?, ?, 1, ? <> 0) on duplicate key update
		balance = balance + values(balance), misplaced = misplaced + (events <> ?), events = events + 1`, e.lane(), e.Amount, e.Number, e.Number)
	_ = tx.add(ctx, outbox.Message{Destination: chainDestination, Key: e.lane(), Body: m.Body})
	if e.Fails && m.Attempt == 1 {
		return inbox.RetryAfter(errWantedByEvent, 200*time.Millisecond)
	}
	return nil
}
