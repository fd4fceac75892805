package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
)

const (
	keysPerOrder = 5
	failureKinds = 50
)

// dashboardData fills the tables. Order N belongs to tenant N % tenants and has keys in all three consumers.
// Order 0 is the newest. The oldest keys have expired, and more do so during the run.
var dashboardData = []struct{ what, sql string }{
	{"tenants", `create function tenant_of(n bigint) returns text language sql immutable
return coalesce('tenant-' || (n % nullif({tenants}, 0))::text, '')`},
	// Building the index afterwards is faster. Its fill factor is the one that inserts in random order leave.
	{"keys", `alter table inbox drop constraint inbox_pkey; drop index inbox_expiry;
insert into inbox (tenant, consumer, message_key, fingerprint, message_id, source, position, worker, processed_at, expires_at)
select tenant_of(i / 5), (array['billing', 'billing', 'shipping', 'shipping', 'checkout'])[i % 5 + 1],
  k, sha256(''), 'orders/' || i, 'kafka:orders/' || i % 8, {keys} - i, 'worker:1', t, t + interval '168 hours'
from (select i, i / 5 || (array['|created', '|paid', '|paid', '|shipped', '|checkout'])[i % 5 + 1] as k,
  now() - interval '168 hours 30 minutes' * (i::float8 / {keys}) as t from (select generate_series({keys}::bigint - 1, 0, -1) as i) s) f`},
	{"indexes", `set local maintenance_work_mem = '512MB';
alter table inbox add primary key (tenant, consumer, message_key) with (fillfactor = 69);
create index inbox_expiry on inbox (expires_at) where expires_at is not null`},
	{"consumers", `insert into inbox_consumers (consumer, key_definition, retention_us)
select c, 'json:orderId,type;v1', 7 * 86400 * 1000000::bigint from unnest(array['billing', 'shipping', 'checkout']) c`},
	{"dead letters", `insert into inbox_parked (tenant, consumer, message_key, fingerprint, state, reason, error, failure,
  attempts, source, position, body, parked_at, dead_at)
select tenant_of(n), 'billing', n || '|refunded', sha256(i::text::bytea), 'dead',
  case when i % {failures} = 0 then 'outside window' else 'attempts exhausted' end,
  'charge ' || i || ': column "currency" does not exist (SQLSTATE 42703)', lpad((i % {failures})::text, 16, '0'),
  10, 'kafka:old/' || i % 8, i, convert_to(repeat('x', 500), 'UTF8'), t, t
from (select i, (i - 1) * ({keys} / 5) / {dead} as n, now() - interval '5 days' * (1 - i::float8 / {dead}) as t
  from generate_series(1::bigint, {dead}) i) f`},
	{"actions", `insert into inbox_actions (acted_at, expires_at, actor, action, note, detail, tenant, consumer, message_key, destination, parked_id, reason, error)
select parked_at, now() + interval '90 days' + id / 1000 * interval '1 second', 'operator', 'retry', '', '', tenant, consumer, message_key, '', id, reason, error from inbox_parked`},
	{"steps", `set local maintenance_work_mem = '512MB'; alter table inbox_steps drop constraint inbox_steps_pkey;
insert into inbox_steps (tenant, consumer, message_key, step, kind, status, started_at, finished_at)
select tenant, consumer, message_key, s, 'call', 'done', processed_at, processed_at
from inbox, unnest(array['reserve', 'charge']) s where consumer = 'checkout';
alter table inbox_steps add primary key (tenant, consumer, message_key, step) with (fillfactor = 69)`},
	{"open calls", `with runs as (
  insert into inbox (tenant, consumer, message_key, status, lease_until)
  select tenant_of(0), 'checkout', k, 'processing', now() from unnest(array['stopped-message', 'stopped-request']) k returning *)
insert into inbox_steps (tenant, consumer, message_key, step, kind, status, correlation_id)
select tenant, consumer, message_key, 'charge', 'call', 'started', 'call-of-' || message_key from runs;
insert into inbox_parked (tenant, consumer, message_key, state, reason, error, dead_at)
values (tenant_of(0), 'checkout', 'stopped-message', 'dead', 'needs reconciliation', 'the outcome of charge is unknown', now())`},
	{"outbox", `insert into inbox_outbox (tenant, destination, lane, message_id, body, created_at)
select tenant_of(i), (array['invoices', 'parcels'])[i % 2 + 1], i, 'out/' || i, convert_to(repeat('x', 300), 'UTF8'), now()
from generate_series(1, 1000) i`},
	{"statistics", `vacuum analyze`},
	{"checkpoint", `checkpoint`}, // Otherwise the first cases would wait for the writes above.
}

// restoreTargets writes the rows that the commands change: a key with a result, a dead letter and a refused outbox
// message, an open call, and a horizon.
const restoreTargets = `delete from inbox_parked where id = ` + targetID + `; delete from inbox_outbox where id = ` + targetID + `;
insert into inbox (tenant, consumer, message_key, status, result)
values (tenant_of(0), 'shipping', 'target|paid', 'done', '{}'), (tenant_of(0), 'checkout', 'target-call', 'processing', null)
on conflict (tenant, consumer, message_key) do update set result = excluded.result;
insert into inbox_parked (id, tenant, consumer, message_key, state, reason, body) overriding system value
values (` + targetID + `, tenant_of(0), 'shipping', 'target|paid', 'dead', 'permanent error', '{}');
insert into inbox_outbox (id, tenant, destination, lane, message_id, body, created_at, attempts, retry_at)
values (` + targetID + `, tenant_of(0), 'parcels', 0, 'target', '{}', now(), 1, now() + interval '1 hour');
insert into inbox_steps (tenant, consumer, message_key, step, kind, status)
values (tenant_of(0), 'checkout', 'target-call', 'charge', 'call', 'started') on conflict do nothing;
insert into inbox_horizons (consumer, source) values ('billing', 'kafka:old/0') on conflict do nothing`

const targetID = "9000000000"

// fillDashboard writes dashboardData.
func fillDashboard(ctx context.Context, d *database, o *dashboardOptions, keys int64, messages io.Writer) error {
	sizes := strings.NewReplacer("{keys}", strconv.FormatInt(keys, 10), "{tenants}", strconv.Itoa(o.tenants),
		"{dead}", strconv.Itoa(o.dead), "{failures}", strconv.Itoa(failureKinds))
	for _, part := range dashboardData {
		fmt.Fprintln(messages, "bench: write the", part.what)
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		_, err := d.admin.Exec(ctx, sizes.Replace(part.sql))
		cancel()
		if err != nil {
			return fmt.Errorf("write the %s: %w", part.what, err)
		}
	}
	return nil
}
