package main

import (
	"time"

	"github.com/ackafter/ackafter/inbox"
)

// claim is a row of the inbox as it is written when a key is claimed.
type claim struct {
	key         string
	fingerprint []byte
	id, source  string
	position    int64
	at          time.Time
}

// claimSQL claims keys and returns those that were new, as the framework does for a
// batch.
const claimSQL = `insert into inbox (tenant, consumer, message_key, fingerprint, message_id, source, position, event_time,
  worker, trace_id, attempts, expires_at)
select tenant, consumer, message_key, fingerprint, message_id, source, position, event_time,
  worker, trace_id, attempts, clock_timestamp() + retention_us * interval '1 microsecond'
from unnest($1::text[], $2::text[], $3::text[], $4::bytea[], $5::text[], $6::text[], $7::bigint[], $8::timestamptz[],
  $9::text[], $10::text[], $11::integer[], $12::bigint[]) with ordinality
  as t(tenant, consumer, message_key, fingerprint, message_id, source, position, event_time, worker, trace_id, attempts, retention_us, n)
order by n
on conflict (tenant, consumer, message_key) do nothing
returning message_key`

// claimArgs are the parameters of claimSQL.
func claimArgs(cs []claim, worker string) []any {
	n := len(cs)
	tenants, consumers, keys := make([]string, n), make([]string, n), make([]string, n)
	fingerprints, ids, sources := make([][]byte, n), make([]string, n), make([]string, n)
	positions, times, workers := make([]int64, n), make([]time.Time, n), make([]string, n)
	traces, attempts, kept := make([]string, n), make([]int32, n), make([]int64, n)
	for i, c := range cs {
		consumers[i], keys[i], fingerprints[i] = consumerName, c.key, c.fingerprint
		ids[i], sources[i], positions[i], times[i] = c.id, c.source, c.position, c.at
		workers[i], attempts[i], kept[i] = worker, 1, inbox.DefaultRetention.Microseconds()
	}
	return []any{tenants, consumers, keys, fingerprints, ids, sources, positions, times, workers, traces, attempts, kept}
}
