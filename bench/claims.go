package bench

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

// claimArgs returns the parameters of claimSQL for one claim.
func claimArgs(c *claim, worker string) []any {
	const noTenant, noTrace = "", ""
	return []any{
		[]string{noTenant}, []string{consumerName}, []string{c.key}, [][]byte{c.fingerprint},
		[]string{c.id}, []string{c.source}, []int64{c.position}, []time.Time{c.at},
		[]string{worker}, []string{noTrace}, []int32{1}, []int64{inbox.DefaultRetention.Microseconds()},
	}
}
