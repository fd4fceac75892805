package ledgers_test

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
	"github.com/ackafter/ackafter/integration_test/kit"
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
			runMySQLLedger(t, start(t), kit.Sized(16, fullLedgerSteps))
		})
	}
}

// The same ledger on the source of package kafkafranz.
func TestFranzLedger(t *testing.T) { //nolint:paralleltest // It needs the whole machine.
	testenv.FullOnly(t)
	for _, kind := range kafkasource.OnFranz {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			runMySQLLedger(t, servers.OwnMariaDB(t), kit.Sized(12, fullLedgerSteps))
		})
	}
}

func runMySQLLedger(t *testing.T, server *servers.Own, steps int) {
	t.Helper()
	const eventsPerStep, expiring, forcedDeadlocks = 500, 200, 8
	crashSteps := []int{steps / 4, steps / 2, 3 * steps / 4}
	dsn, l := mysqltest.Migrated(t, server.Address), kit.NewKafkaLedger(t)
	db := mysqltest.Open(t, dsn)
	db.SetMaxIdleConns(0)
	number := func(query string) (n int) {
		if err := db.QueryRowContext(t.Context(), query).Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	count := func(from string) int { return number("select count(*) from " + from) }
	backlog := func() int { return len(l.Events) - number("select coalesce(sum(events), 0) from accounts") }
	mysqltest.Exec(t, db, "create table effects (tenant varbinary(20), id varbinary(20), fails boolean, attempt int)",
		"create table accounts (lane varbinary(30) primary key, balance bigint, events int, misplaced int)",
		"create table totals (side int primary key, events int)", "insert into totals values (0, 0), (1, 0)")
	user := mysqltest.AsUser(t, dsn)
	for i, s := range []kit.LedgerSetup{{Relay: true, Isolation: sql.LevelRepeatableRead}, {Relay: true, BatchSize: 20}, {BatchSize: 20, Isolation: sql.LevelRepeatableRead}} {
		s.MySQL, s.Database = true, user
		l.StartProcess(fmt.Sprint("process ", i), s)
	}
	l.Victims.All = l.Processes
	l.Await("each process is in the group", l.GroupIsWhole)
	// Handlers deadlock with each other so rarely that a run may have no such case.
	for range forcedDeadlocks {
		forceDeadlock(l, db)
		l.Await("the event is booked after its deadlock", func() bool { return backlog() <= 0 })
	}
	for step := range steps {
		l.Await("each process is in the group", l.GroupIsWhole)
		// Otherwise all kills would hit the first few events and their redeliveries.
		l.Await("the processes keep up", func() bool { return backlog() <= 2*eventsPerStep })
		mysqltest.Exec(t, db, fmt.Sprintf(`insert into inbox (tenant, consumer, message_key, source, position, processed_at, expires_at)
select concat('tenant-', n %% %d), 'retired', concat(%d, '-', n), 'kafka:retired/0', n, 0, %d from %s`,
			kit.LedgerTenants, step, time.Now().UnixMicro(), mysqltest.Series(expiring)))
		victim := l.Victims.Draw(l.Random)
		reported := func() int64 { return kit.OrFatal(os.Stat(victim.Events))(t).Size() }
		before := reported()
		l.Send(eventsPerStep)
		l.Await("the process books", func() bool { return reported() > before || backlog() <= 0 })
		if slices.Contains(crashSteps, step) {
			server.Crash(t)
			server.Start(t)
		}
		_ = victim.Process.End(syscall.SIGKILL)
		victim.Process.Start()
		victim.Process.AwaitReady(victim.Process.Current.Load())
	}
	l.Await("all is acked, published and purged", func() bool {
		return l.In.Lag(l.In.Name) == 0 && count("inbox_parked where state <> 'dead'")+count("inbox_outbox")+count("inbox where consumer = 'retired'") == 0
	})
	ignored := 0
	for _, p := range l.Processes {
		if err := p.Process.End(syscall.SIGTERM); err != nil {
			t.Errorf("%s stopped with %v", p.Name, err)
		}
		ignored += bytes.Count(kit.OrFatal(os.ReadFile(p.Process.Log))(t), []byte(ignoredDeadlock))
	}
	for from, want := range rowsOnMySQL(l) {
		if got := count(from); got != want {
			t.Errorf("%d rows in %s, want %d", got, from, want)
		}
	}
	if ignored == 0 {
		t.Error("no handler met a deadlock")
	}
	t.Logf("%d events, %d duplicates, %d ignored deadlocks, %d published; %v", len(l.Events), l.Duplicates, ignored, l.CheckPublished(), l.CheckAttempts())
}

// forceDeadlock sends one event, and locks the totals in the opposite order to its handler.
// All earlier events must be booked.
func forceDeadlock(l *kit.KafkaLedger, db *sql.DB) {
	ctx, cancel := context.WithTimeout(l.Context(), kit.CitusPatience)
	defer cancel() // This rolls the transaction back.
	tx := kit.OrFatal(db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadUncommitted}))(l.T)
	exec := func(query string, args ...any) { kit.OrFatal(tx.ExecContext(ctx, query, args...))(l.T) }
	// InnoDB ends a deadlock by rolling back the transaction that has changed fewer rows.
	exec("insert into effects (attempt) select n from " + mysqltest.Series(100))
	e := l.NewEvent(contendingAmount)
	exec(addToTotal, (e.Number+1)%2)
	l.Produce(e)
	l.Await("the handler has raised the other total", func() (raised bool) {
		if err := tx.QueryRowContext(ctx, "select min(events) = max(events) from totals").Scan(&raised); err != nil {
			l.Fatal(err)
		}
		return raised
	})
	exec(addToTotal, e.Number%2)
}

// rowsOnMySQL returns how many rows each FROM clause must have in the end.
func rowsOnMySQL(l *kit.KafkaLedger) map[string]int {
	contended := 0
	for _, e := range l.Events {
		if contends(e) {
			contended++
		}
	}
	want := map[string]int{
		"effects": len(l.Events), "(select distinct tenant, id from effects) as d": len(l.Events), "inbox": len(l.Events),
		"inbox_parked": 0, "effects where attempt <> 1 + fails": 0, fmt.Sprint("totals where events = ", contended): 2,
	}
	for _, a := range l.Accounts {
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
func contends(e kit.LedgerEvent) bool { return e.Amount%contendingAmount == 0 }

func bookOnMySQL(ctx context.Context, tx kit.LedgerTx, m *inbox.Message) error {
	var e kit.LedgerEvent
	if err := json.Unmarshal(m.Body, &e); err != nil {
		return inbox.Permanent(err)
	}
	for side := 0; side < 2 && contends(e); side++ {
		if err := tx.Exec(ctx, addToTotal, (side+e.Number)%2); sqlstate.Equivalent(err) == "40P01" {
			fmt.Fprintln(os.Stderr, ignoredDeadlock)
		}
	}
	// The handler ignores all errors.
	_ = tx.Exec(ctx, "insert into effects values (?, ?, ?, ?)", e.Tenant, e.ID, e.Fails, m.Attempt)
	_ = tx.Exec(ctx, `insert into accounts values (?, ?, 1, ? <> 0) on duplicate key update
		balance = balance + values(balance), misplaced = misplaced + (events <> ?), events = events + 1`, e.Lane(), e.Amount, e.Number, e.Number)
	_ = tx.Add(ctx, outbox.Message{Destination: kit.ChainDestination, Key: e.Lane(), Body: m.Body})
	if e.Fails && m.Attempt == 1 {
		return inbox.RetryAfter(kit.ErrWantedByEvent, 200*time.Millisecond)
	}
	return nil
}
