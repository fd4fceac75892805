package faults_test

import (
	"context"
	"database/sql"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// Each source tells a lasting outage from a reconnect while no message arrives, also if the broker only falls silent.
func TestEverySourceShowsALostBroker(t *testing.T) { //nolint:paralleltest // It sets the environment.
	testenv.FullOnly(t)
	for name, value := range kit.SQSEnvironment {
		t.Setenv(name, value)
	}
	sources := map[string]func(*testing.T) (broker.Source, *cutproxy.Proxy){
		"RabbitMQ": func(t *testing.T) (broker.Source, *cutproxy.Proxy) {
			server := servers.RabbitMQ(t)
			address, proxy := kit.BehindProxy(t, server.URL)
			return kit.OrFatal(rabbitmq.Open(t.Context(), []string{address}, kit.NewRabbitQueue(t, server, "quorum", nil, nil).Queue, &rabbitmq.Config{Logger: kit.Discard}))(t), proxy
		},
		"SQS": func(t *testing.T) (broker.Source, *cutproxy.Proxy) {
			q := kit.NewSQSQueue(t, false, nil)
			address, proxy := kit.BehindProxy(t, q.Address)
			return kit.OrFatal(sqs.Open(t.Context(), q.Name, &sqs.Config{Endpoint: address, Logger: kit.Discard}))(t), proxy
		},
	}
	for _, kind := range kafkasource.All {
		sources[string(kind)] = func(t *testing.T) (broker.Source, *cutproxy.Proxy) {
			topic := kit.NewTopic(t, servers.Kafka(t), 1)
			proxy := cutproxy.New(t, topic.Brokers[0])
			return kit.OrFatal(kind.Open(t.Context(), topic.Brokers, topic.Name, []string{topic.Name}, &kafka.Config{Dial: proxy.Dial, Logger: kit.Discard}))(t), proxy
		}
	}
	var running sync.WaitGroup        // They mostly wait, so -parallel must not limit them.
	for name, open := range sources { //nolint:paralleltest // Goroutines run them all at once.
		for _, fault := range []string{"refused", "silent", "brief"} {
			running.Go(func() {
				t.Run(name+"/"+fault, func(t *testing.T) {
					source, proxy := open(t)
					loseBroker(t, source, proxy, fault)
				})
			})
		}
	}
	running.Wait()
}

func loseBroker(t *testing.T, source broker.Source, proxy *cutproxy.Proxy, fault string) {
	db := kit.OpenDatabase(t, "sqlite", inboxsql.SQLiteDSN(filepath.Join(t.TempDir(), "inbox.db")))
	t.Cleanup(func() { _ = db.Close() })
	store := kit.OrFatal(inboxsql.New(db))(t)
	if err := store.Migrate(t.Context()); err != nil {
		t.Fatal(err)
	}
	c := kit.OrFatal(inbox.New(store, "ledger", kit.LedgerKey, func(context.Context, *sql.Tx, *inbox.Message) error { return nil }, &inbox.Config{Logger: kit.Discard}))(t)
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(t.Context(), source) })
	t.Cleanup(running.Wait)
	await := func(state driver.WorkState, lag int64) {
		t.Helper()
		kit.Eventually(t, kit.ShopPatience, "it reports "+string(state), func() bool {
			all := kit.OrFatal(store.Instances(t.Context(), "ledger"))(t)
			return len(all) == 1 && all[0].State == state && all[0].Lag == lag
		})
	}
	keeps := func(state driver.WorkState, d time.Duration) {
		t.Helper()
		for end := time.Now().Add(d); time.Now().Before(end); <-time.After(time.Second) {
			if work := c.Health().Work; work.State != state {
				t.Fatalf("the state is %+v, want %s", work, state)
			}
		}
	}
	await(driver.Idle, 0)
	if fault == "silent" {
		proxy.BlackHole(true)
	} else {
		proxy.Refuse(true)
		proxy.CutAll()
	}
	if fault == "brief" {
		keeps(driver.Idle, 3*time.Second)
		proxy.Refuse(false)
		keeps(driver.Idle, time.Minute)
		return
	}
	await(driver.Disconnected, -1)
	keeps(driver.Disconnected, 30*time.Second)
	proxy.BlackHole(false)
	proxy.Refuse(false)
	proxy.CutAll()
	await(driver.Idle, 0)
}
