package ledgers_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// The tests named TestCitus crash nodes, change their settings and read their counters. So none of
// them is parallel, and nothing else may use the cluster meanwhile.

// citusNode is a server of the cluster. Tests reach it only through the coordinator.
type citusNode struct {
	Host string
	Port int
}

func (n citusNode) String() string { return n.Host + ":" + strconv.Itoa(n.Port) }

// citusCluster is a schema on Citus.
type citusCluster struct {
	*testing.T
	url         string // finds the schema's tables
	pool        *pgxpool.Pool
	coordinator citusNode
	workers     []citusNode
}

// newCitus returns a schema that pgtest.Empty or pgtest.Schema has made.
func newCitus(t *testing.T, schema func(testing.TB, string) pgtest.DB) *citusCluster {
	t.Helper()
	db := schema(t, pgtest.URL(t, pgtest.Citus))
	c := &citusCluster{T: t, url: db.Address(t), pool: db.Pool(t, nil)}
	nodes := citusRows[citusNode](c, "select nodename, nodeport from pg_dist_node where isactive and noderole = 'primary' order by groupid")
	if len(nodes) < 3 || c.count("select count(*) from pg_dist_node where groupid = 0") == 0 {
		t.Fatalf("pg_dist_node has %v; the test needs the coordinator and at least two workers", nodes)
	}
	c.coordinator, c.workers = nodes[0], nodes[1:]
	return c
}

// nodes returns the coordinator and then the workers.
func (c *citusCluster) nodes() []citusNode { return append([]citusNode{c.coordinator}, c.workers...) }

func citusRows[T any](c *citusCluster, query string, args ...any) []T {
	c.Helper()
	rows, _ := c.pool.Query(c.Context(), query, args...) // CollectRows returns the error.
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[T])
	if err != nil {
		c.Fatalf("%s: %v", query, err)
	}
	return all
}

// exec also works in a cleanup.
func (c *citusCluster) exec(query string, args ...any) {
	c.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context()), kit.CitusPatience)
	defer cancel()
	if _, err := c.pool.Exec(ctx, query, args...); err != nil {
		c.Fatalf("%s: %v", query, err)
	}
}

func (c *citusCluster) count(query string, args ...any) int {
	c.Helper()
	return kit.Count(c.T, c.pool, query, args...)
}

// tryOn runs a statement that returns at most one value on a node, in a new session.
func (c *citusCluster) tryOn(n citusNode, query string) (result string, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context()), kit.CitusPatience)
	defer cancel()
	var ok bool
	err = c.pool.QueryRow(ctx, "select success, result from master_run_on_worker(array[$1::text], array[$2::int], array[$3::text], false)",
		n.Host, n.Port, query).Scan(&ok, &result)
	if err == nil && !ok {
		err = fmt.Errorf("%v: %s", n, result)
	}
	return result, err
}

// on is tryOn for a statement that has to succeed.
func (c *citusCluster) on(n citusNode, query string) string {
	c.Helper()
	result, err := c.tryOn(n, query)
	if err != nil {
		c.Fatalf("%s: %v", query, err)
	}
	return result
}

// onAll runs statements on every node.
func (c *citusCluster) onAll(queries ...string) {
	c.Helper()
	for _, n := range c.nodes() {
		for _, query := range queries {
			c.on(n, query)
		}
	}
}

// colocate creates a table with a column tenant beside the inbox.
func (c *citusCluster) colocate(table, columns string) {
	c.Helper()
	c.exec(fmt.Sprintf("create table %s (tenant text not null, %s)", table, columns))
	c.exec("select create_distributed_table($1::text, 'tenant', colocate_with => $2)", table, pgtest.Tenants)
}

// reshard changes the number of shards of the inbox and of all tables beside it.
func (c *citusCluster) reshard(shards int) {
	c.Helper()
	c.exec("select alter_distributed_table($1::text, shard_count => $2, cascade_to_colocated => true)", pgtest.Tenants, shards)
}

// crash kills a backend of the node with -9. Its postmaster then ends all other processes without a
// checkpoint, and recovers from the WAL. crash returns when a new checkpointer shows that this has happened.
func (c *citusCluster) crash(n citusNode) {
	c.Helper()
	const checkpointer = "select backend_start from pg_stat_activity where backend_type = 'checkpointer'"
	before := c.on(n, checkpointer)
	if _, err := c.tryOn(n, "copy (select) to program 'kill -9 $PPID'"); err == nil {
		c.Fatalf("the backend on %v has survived", n)
	}
	kit.Eventually(c.T, kit.CitusPatience, n.String()+" has crashed and recovered", func() bool {
		after, err := c.tryOn(n, checkpointer)
		return err == nil && after != "" && after != before
	})
	c.pool.Reset() // Its sessions are dead, or keep dead connections to the worker.
}
