package fleets_test

import (
	"encoding/json"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// kafkaFleet sends the ledger's events to processes that each reach the database through a proxy of their own.
type kafkaFleet struct {
	*kit.KafkaLedger
	database string
	pool     *pgxpool.Pool
	admin    *operations.Admin
}

// onKafkaFleets runs test for each source and group protocol.
func onKafkaFleets(t *testing.T, test func(*kafkaFleet)) {
	t.Helper()
	testenv.FullOnly(t)
	for _, kind := range kafkasource.All {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			f := &kafkaFleet{KafkaLedger: kit.NewKafkaLedger(t), database: servers.Postgres(t)}
			f.pool = kit.OpenPool(t, f.database)
			kit.OrFatal(f.pool.Exec(t.Context(), "create table effects (place serial, lane text, number int, worker text)"))(t)
			db := stdlib.OpenDBFromPool(f.pool)
			t.Cleanup(func() { _ = db.Close() })
			f.admin = kit.OrFatal(operations.New(kit.OrFatal(inboxpgx.New(f.pool))(t), db, nil))(t)
			test(f)
			f.finish()
		})
	}
}

func (f *kafkaFleet) newProxy() *cutproxy.Proxy {
	return cutproxy.New(f, kit.OrFatal(url.Parse(f.database))(f.T).Host)
}

// add starts a process.
func (f *kafkaFleet) add(name string, database *cutproxy.Proxy) *kit.Process {
	address := kit.OrFatal(url.Parse(f.database))(f.T)
	address.Host = database.Addr()
	setup := kafkaFleetSetup{Name: name, Database: address.String(), Kafka: f.In.Brokers, Source: kafkasource.Of(f), Topic: f.In.Name}
	p := &kit.Process{
		T: f.T, Path: kit.OrFatal(os.Executable())(f.T), Log: filepath.Join(f.TempDir(), "child.log"),
		Env: []string{"ACKAFTER_CHILD=kafkafleet", envKafkaFleet + "=" + string(kit.OrFatal(json.Marshal(setup))(f.T))},
	}
	f.Cleanup(func() {
		if f.Failed() {
			f.Logf("the end of the log of %s:\n%s", name, p.Tail())
		}
	})
	p.Start()
	f.Processes = append(f.Processes, &kit.ChaosConsumer{Name: name, Process: p})
	return p
}

// within waits for ok, and logs how long that took.
func (f *kafkaFleet) within(limit time.Duration, what string, ok func() bool) {
	f.Helper()
	began := time.Now()
	for !ok() {
		if time.Since(began) > limit {
			f.Fatalf("not within %v: %s; the state is %+v", limit, what, f.state().Status())
		}
		<-time.After(500 * time.Millisecond) // Each check queries a server.
	}
	f.Logf("%s after %v", what, time.Since(began).Round(100*time.Millisecond))
}

func (f *kafkaFleet) members() int {
	return kafkasource.Of(f).StableMembers(f.Context(), f.In.Brokers, f.In.Name)
}

func (f *kafkaFleet) allBooked() bool {
	return kit.Count(f, f.pool, "select count(*) from effects") >= len(f.Events)
}

// worked returns a check whether n processes have booked an event from now on.
func (f *kafkaFleet) worked(n int) func() bool {
	last := kit.Count(f, f.pool, "select coalesce(max(place), 0) from effects")
	return func() bool {
		return kit.Count(f, f.pool, "select count(distinct worker) from effects where place > $1", last) == n
	}
}

func (f *kafkaFleet) state() operations.ConsumerState {
	return kit.OrFatal(f.admin.States(f.Context()))(f.T)[kit.LedgerConsumer]
}

// finish stops the processes, and checks that each event has one effect, in its account's order.
func (f *kafkaFleet) finish() {
	f.within(2*time.Minute, "all is booked and committed", func() bool { return f.allBooked() && f.In.Lag(f.In.Name) == 0 })
	for _, p := range f.Processes {
		if err := p.Process.End(syscall.SIGTERM); err != nil {
			f.Errorf("%s stopped with %v", p.Name, err)
		}
	}
	effects := kit.Count(f, f.pool, "select count(*) from effects")
	misplaced := kit.Count(f, f.pool, `select count(*) from (select number, row_number() over (partition by lane order by place) - 1 as rank from effects) e
		where number <> rank`)
	if effects != len(f.Events) || misplaced > 0 {
		f.Errorf("%d events have %d effects, of which %d are doubled or out of order", len(f.Events), effects, misplaced)
	}
}
