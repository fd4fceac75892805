package ledgers_test

import (
	"testing"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// citusShards is the default of citus.shard_count.
const citusShards = 32

// fillKeys adds rows of 1,000 tenants as a Kafka consumer stores them, with UUIDs for keys. They were handled
// one millisecond apart, an interval ago, and are kept for a week.
func (c *citusCluster) fillKeys(keys int, ago string) {
	c.exec(`insert into inbox (tenant, consumer, message_key, fingerprint, message_id, source, position, event_time, worker, processed_at, expires_at)
select 'tenant-' || i % 1000, 'billing', gen_random_uuid(), sha256(i::text::bytea), 'orders/' || i % 8 || '/' || 100000000 + i,
  'kafka:orders/' || i % 8, 100000000 + i, t, 'billing-7d9f8b6c5d-x2x4q:1', t, t + interval '7 days'
from generate_series(1, $1) as i, lateral (select now() - $2::text::interval + i * interval '1 ms' as t) as handled`, keys, ago)
}

// It logs the size of a key for the sizing in docs/scaling.md.
func TestCitusBytesPerKey(t *testing.T) { //nolint:paralleltest // Other tests crash the cluster.
	const keys, limit = 200_000, 500
	c := newCitus(t, pgtest.Schema)
	c.fillKeys(keys, "1 day")
	table, indexes := c.count("select citus_table_size('inbox')")/keys, c.count("select citus_total_relation_size('inbox') - citus_table_size('inbox')")/keys
	t.Logf("%d keys: %d bytes each, %d in the table and %d in its indexes", keys, table+indexes, table, indexes)
	if table == 0 || table+indexes > limit {
		t.Errorf("want at most %d bytes", limit)
	}
}

// The statements of the purge grow with the number of shards, not with that of tenants or keys.
func TestCitusPurgeCounts(t *testing.T) { //nolint:paralleltest // It reads the cluster's counters.
	const steps, perStep, perShard = 10, 1000, 20
	m, c := newCitusMeter(t), newCitus(t, pgtest.Schema)
	c.reshard(citusShards)
	c.fillKeys(steps*perStep, "8 days")
	store, err := inboxpgx.New(c.pool)
	if err != nil {
		t.Fatal(err)
	}
	deleted := 0
	nodes := m.during(func() {
		for calls := 0; deleted < steps*perStep; calls++ {
			step, err := store.Purge(t.Context(), driver.PurgeRequest{Limit: perStep})
			if err != nil || calls > 10*steps {
				t.Fatalf("call %d, after %d keys: %+v, %v", calls, deleted, step, err)
			}
			deleted += step.Deleted
		}
	})
	workers := clusterWork{workers: nodes[1:]}.total()
	t.Logf("per %d keys of 1,000 tenants in %d shards: %.0f statements and %.0f WAL bytes on the coordinator; "+
		"%.0f statements, %.1f of them PREPARE, and %.0f WAL bytes on all %d workers", perStep, citusShards,
		nodes[0].Statements/steps, nodes[0].WAL/steps, workers.Statements/steps, workers.Prepares/steps, workers.WAL/steps, len(m.workers))
	if all := (nodes[0].Statements + workers.Statements) / steps; all > perShard*citusShards {
		t.Errorf("%.0f statements per step, want at most %d per shard", all, perShard)
	}
}
