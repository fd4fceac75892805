package ledgers_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"text/tabwriter"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/outbox"
)

// citusLoad is a consumer and the messages that it is measured with.
type citusLoad struct {
	name          string
	sql, outbox   bool
	batchSize     int
	tenants, each int
	local         bool // The handler writes to an ordinary table of the coordinator instead.
}

// The real consumer runs on 1, 2 and 4 workers, and each node counts its statements and WAL bytes:
//
//  1. The work of the busiest worker falls in proportion to the number of workers.
//  2. A transaction commits on one worker, in one phase.
//  3. The coordinator writes nothing but the outbox's sequence.
//
// It counts instead of timing, because the nodes may share their cores.
func TestCitusCounts(t *testing.T) { //nolint:paralleltest // It reads the cluster's counters.
	m := newCitusMeter(t)
	var loads []citusLoad
	for _, store := range []string{"pgx", "sql"} {
		for _, l := range []citusLoad{{name: "one write"}, {name: "write and outbox", outbox: true}, {name: "batches of 10", batchSize: 10}} {
			l.name, l.sql, l.tenants, l.each = store+", "+l.name, store == "sql", 200, 10
			loads = append(loads, l)
		}
	}
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "load\tworkers\ttransactions\tstatements: coordinator\teach worker\tWAL bytes: coordinator\teach worker")
	alone := map[string]nodeWork{}
	for _, workers := range []int{1, 2, 4} {
		if workers > len(m.workers) {
			t.Logf("the cluster has only %d workers", len(m.workers))
			break
		}
		c := m.schemaOn(workers)
		for _, load := range loads {
			w := m.measure(c, load)
			fmt.Fprintf(table, "%s\t%d\t%.2f\t%.2f\t%s\t%.1f\t%s\n", load.name, workers, w.transactions,
				w.coordinator.Statements, w.list(workers, "%.2f", statementsOf), w.coordinator.WAL, w.list(workers, "%.0f", walOf))
			if workers == 1 {
				alone[load.name] = w.workers[0]
			}
			w.check(t, load, workers, alone[load.name])
		}
		w := m.measure(c, citusLoad{outbox: true, tenants: 1, each: 100})
		if busy := slices.DeleteFunc(slices.Clone(w.workers), func(n nodeWork) bool { return n.Statements == 0 }); len(busy) != 1 {
			t.Errorf("%d workers: the messages of one tenant reached %d of them: %+v", workers, len(busy), w.workers)
		}
	}
	_ = table.Flush() // A Builder does not fail.
	t.Logf("per message, for 2,000 messages of 200 tenants in 4 shards, without full-page images:\n%s", &text)
}

// With one phase, a crash could commit the claim on its worker and lose the handler's write on the coordinator.
func TestCitusCoordinatorWriteTakesTwoPhases(t *testing.T) { //nolint:paralleltest // It reads the cluster's counters.
	m := newCitusMeter(t)
	c := m.schemaOn(2)
	for _, load := range []citusLoad{{}, {sql: true}, {batchSize: 10}, {sql: true, batchSize: 10}} {
		load.local, load.tenants, load.each = true, 10, 10
		w := m.measure(c, load)
		if all := w.total(); all.Commits != 0 || !near(all.Prepares, w.transactions) {
			t.Errorf("%+v: per message, %.2f transactions, but %.2f PREPARE and %.2f COMMIT", load, w.transactions, all.Prepares, all.Commits)
		}
	}
}

// coordinatorWAL is how many bytes per message the coordinator may write. The smallest commit has 34.
const coordinatorWAL = 10

// nodeWork is what a node has done.
type nodeWork struct{ Statements, Commits, Prepares, WAL float64 }

func statementsOf(n nodeWork) float64 { return n.Statements }

func walOf(n nodeWork) float64 { return n.WAL }

// clusterWork is the work per message.
type clusterWork struct {
	transactions float64 // that the consumer has committed
	coordinator  nodeWork
	workers      []nodeWork
}

func (w clusterWork) total() (all nodeWork) {
	for _, n := range w.workers {
		all = nodeWork{all.Statements + n.Statements, all.Commits + n.Commits, all.Prepares + n.Prepares, all.WAL + n.WAL}
	}
	return all
}

func (w clusterWork) list(workers int, format string, of func(nodeWork) float64) string {
	var each []string
	for _, n := range w.workers[:workers] {
		each = append(each, fmt.Sprintf(format, of(n)))
	}
	return strings.Join(each, " ")
}

// near compares counts that were divided by the number of messages.
func near(a, b float64) bool { return max(a-b, b-a) < 1e-9 }

// check compares with alone, the work of a single worker that has all shards.
func (w clusterWork) check(t *testing.T, load citusLoad, workers int, alone nodeWork) {
	t.Helper()
	const uneven = 1.3 // The hash does not spread 200 tenants evenly.
	name := fmt.Sprintf("%s, %d workers", load.name, workers)
	share := uneven / float64(workers)
	for i, n := range w.workers {
		if n.Statements > alone.Statements*share || n.WAL > alone.WAL*share {
			t.Errorf("%s: worker %d does %+v, and a single one %+v", name, i, n, alone)
		}
	}
	all := w.total()
	extra := all.Commits - w.transactions
	// An outbox counts its backlog every 10 s, with one COMMIT on each worker. Within kit.CitusPatience, that adds up to
	// 0.06 per message.
	mayBeCounts := load.outbox && extra > 0 && extra < 0.1
	if all.Prepares != 0 || !near(extra, 0) && !mayBeCounts {
		t.Errorf("%s: per message, %.4f transactions, but %.4f COMMIT and %.4f PREPARE", name, w.transactions, all.Commits, all.Prepares)
	}
	if w.coordinator.WAL > coordinatorWAL {
		t.Errorf("%s: the coordinator writes %.1f bytes per message", name, w.coordinator.WAL)
	}
	if load.batchSize > 1 && w.transactions > 0.5 {
		t.Errorf("%s: %.2f transactions per message", name, w.transactions)
	}
}

// citusMeter reads the counters of all nodes.
type citusMeter struct {
	*citusCluster
	schema string // of pg_stat_statements
}

// newCitusMeter turns off what writes WAL by the clock instead of for messages: autovacuum, full-page images,
// and the recovery of two-phase commits, which deletes the records of earlier ones once a minute.
func newCitusMeter(t *testing.T) *citusMeter {
	t.Helper()
	m := &citusMeter{citusCluster: newCitus(t, pgtest.Empty)}
	for _, n := range m.nodes() {
		if !strings.Contains(m.on(n, "show shared_preload_libraries"), "pg_stat_statements") {
			t.Fatalf("%v needs shared_preload_libraries = 'citus,pg_stat_statements'", n)
		}
	}
	m.exec("create extension if not exists pg_stat_statements") // It is dropped with the test's schema.
	m.schema = m.on(m.coordinator, "select extnamespace::regnamespace from pg_extension where extname = 'pg_stat_statements'")
	t.Cleanup(func() {
		m.onAll("alter system reset autovacuum", "alter system reset full_page_writes", "alter system reset citus.recover_2pc_interval", "select pg_reload_conf()")
	})
	m.onAll("alter system set autovacuum = off", "alter system set full_page_writes = off",
		"alter system set citus.recover_2pc_interval = -1", "select pg_reload_conf()")
	return m
}

// schemaOn returns a new inbox whose shards are on the first workers.
func (m *citusMeter) schemaOn(workers int) *citusCluster {
	const set = "select citus_set_node_property($1, $2, 'shouldhaveshards', $3)"
	for i, n := range m.nodes() {
		had := m.count("select count(*) from pg_dist_node where nodename = $1 and nodeport = $2 and shouldhaveshards", n.Host, n.Port) == 1
		defer m.exec(set, n.Host, n.Port, had)
		m.exec(set, n.Host, n.Port, i >= 1 && i <= workers)
	}
	c := newCitus(m.T, pgtest.Schema)
	c.colocate("effects", "id text not null")
	c.exec("create table local_effects (tenant text not null, id text not null)")
	if n := c.count("select count(distinct (nodename, nodeport)) from citus_shards where table_name = 'inbox'::regclass"); n != workers {
		m.Fatalf("the shards are on %d workers, want %d", n, workers)
	}
	m.onAll("vacuum pg_class, pg_attribute, pg_depend, pg_type") // Otherwise their readers prune them, which writes WAL.
	return c
}

// during returns what each node does while work runs. Statements exclude the meter's and those of Citus's
// maintenance daemon.
func (m *citusMeter) during(work func()) []nodeWork {
	const position = "select pg_current_wal_insert_lsn()"
	m.onAll("select " + m.schema + ".pg_stat_statements_reset()")
	var began []string
	for _, n := range m.nodes() {
		began = append(began, m.on(n, position))
	}
	work()
	nodes := make([]nodeWork, len(began))
	for i, n := range m.nodes() {
		counts := m.on(n, fmt.Sprintf(`select json_build_object('WAL', pg_current_wal_insert_lsn() - '%s', 'Statements', sum(calls),
  'Commits', sum(calls) filter (where query ~* '^commit( transaction)?$'), 'Prepares', sum(calls) filter (where query ~* '^prepare transaction'))
from %s.pg_stat_statements
where query !~ 'pg_stat_statements|pg_current_wal|run_on_worker|citus_run_command|wait_edges|pg_prepared_xacts'`, began[i], m.schema))
		if err := json.Unmarshal([]byte(counts), &nodes[i]); err != nil {
			m.Fatal(err)
		}
		if m.on(n, "select dealloc from "+m.schema+".pg_stat_statements_info") != "0" {
			m.Fatalf("pg_stat_statements on %v has dropped entries", n)
		}
	}
	return nodes
}

// committed counts a consumer's transactions.
type committed struct{ atomic.Int64 }

func (c *committed) OnBatch(_ context.Context, e inbox.BatchEvent) {
	if e.Err == nil {
		c.Add(1)
	}
}

// measure runs a consumer that has warmed up.
func (m *citusMeter) measure(c *citusCluster, load citusLoad) clusterWork {
	c.exec("truncate inbox, inbox_outbox, effects")
	table := "effects"
	if load.local {
		table = "local_effects"
	}
	var transactions committed
	queue := c.consume(load.sql, inbox.Config{BatchSize: load.batchSize, BatchTime: -1, Hooks: []inbox.Hook{&transactions}},
		func(ctx context.Context, tx kit.LedgerTx, msg *inbox.Message) error {
			err := tx.Exec(ctx, "insert into "+table+" (tenant, id) values ($1, $2)", msg.Tenant, msg.MessageKey)
			if err != nil || !load.outbox {
				return err
			}
			return tx.Add(ctx, outbox.Message{Destination: kit.ChainDestination, Key: []byte(msg.MessageKey), Body: make([]byte, 100)})
		})
	defer queue.stop()
	queue.handle(20, 5)
	transactions.Store(0)
	nodes := m.during(func() { queue.handle(load.tenants, load.each) })
	messages := float64(load.tenants * load.each)
	for i, n := range nodes {
		nodes[i] = nodeWork{n.Statements / messages, n.Commits / messages, n.Prepares / messages, n.WAL / messages}
	}
	return clusterWork{transactions: float64(transactions.Load()) / messages, coordinator: nodes[0], workers: nodes[1:]}
}

// citusQueue is a queue with a running consumer.
type citusQueue struct {
	*memory.Queue
	t    *testing.T
	stop func()
}

// consume starts a consumer that does not purge, on a new queue.
func (c *citusCluster) consume(useSQL bool, cfg inbox.Config, handle kit.LedgerHandler) citusQueue {
	cfg.Purge.Every = -1
	cfg.Logger = slog.New(slog.NewTextHandler(c.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	ctx, cancel := context.WithCancel(c.Context())
	service, err := kit.OpenCitusService(ctx, c.url, useSQL, cfg, handle)
	if err != nil {
		cancel()
		c.Fatal(err)
	}
	queue, ended := memory.New("orders", nil), make(chan error, 1)
	go func() { ended <- service.Consume(ctx, queue.Source()) }()
	return citusQueue{Queue: queue, t: c.T, stop: func() {
		defer service.Close()
		cancel()
		if err := <-ended; err != nil {
			c.Error(err)
		}
	}}
}

func citusMessage(tenant, id string) *broker.Message {
	return &broker.Message{Headers: broker.Headers{{Name: "tenant", Value: []byte(tenant)}}, Body: fmt.Appendf(nil, `{"id":%q}`, id)}
}

// handle publishes messages, tenant by tenant, with random keys as long as a UUID, and waits for their acks.
func (q citusQueue) handle(tenants, each int) {
	var messages []*broker.Message
	for i := range tenants * each {
		messages = append(messages, citusMessage(fmt.Sprint("tenant-", i/each), (rand.Text() + rand.Text())[:36]))
	}
	q.Publish(messages...)
	q.drain()
}

func (q citusQueue) drain() {
	ctx, cancel := context.WithTimeout(q.t.Context(), kit.CitusPatience)
	defer cancel()
	if err := q.Drained(ctx); err != nil {
		q.t.Fatal(err)
	}
}
