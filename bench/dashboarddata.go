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
var dashboardData = []struct{ what, sql string }{
	// Building the index afterwards is faster. Its fill factor is the one that inserts in random order leave.
	{"keys", `alter table inbox drop constraint inbox_pkey;
insert into inbox (tenant, consumer, message_key, fingerprint, message_id, source, position, worker, processed_at, expires_at)
select 'tenant-' || i / 5 % {tenants}, (array['billing', 'billing', 'shipping', 'shipping', 'checkout'])[i % 5 + 1],
  k, sha256(convert_to(k, 'UTF8')), 'orders/' || i, 'kafka:orders/' || i % 8, i, 'worker:1', t, t + interval '7 days'
from (select i, i / 5 || (array['|created', '|paid', '|paid', '|shipped', '|checkout'])[i % 5 + 1] as k,
  now() - interval '6 days' * (1 - (i + 1.0) / {keys})::float8 as t from generate_series(0::bigint, {keys} - 1) i) f`},
	{"primary key", `set local maintenance_work_mem = '512MB';
alter table inbox add primary key (tenant, consumer, message_key) with (fillfactor = 69)`},
	{"consumers", `insert into inbox_consumers (consumer, key_definition, retention_us)
select c, 'json:orderId,type;v1', 7 * 86400 * 1000000::bigint from unnest(array['billing', 'shipping', 'checkout']) c`},
	{"dead letters", `insert into inbox_parked (tenant, consumer, message_key, fingerprint, state, reason, error, failure,
  attempts, source, position, body, parked_at, dead_at)
select 'tenant-' || n % {tenants}, 'billing', n || '|refunded', sha256(i::text::bytea), 'dead',
  case when i % {failures} = 0 then 'outside window' else 'attempts exhausted' end,
  'charge ' || i || ': column "currency" does not exist (SQLSTATE 42703)', lpad((i % {failures})::text, 16, '0'),
  10, 'kafka:old/' || i % 8, i, convert_to(repeat('x', 500), 'UTF8'), t, t
from (select i, (i - 1) * ({keys} / 5) / {dead} as n, now() - interval '5 days' * (1 - i::float8 / {dead}) as t
  from generate_series(1::bigint, {dead}) i) f`},
	{"actions", `insert into inbox_actions (acted_at, expires_at, actor, action, note, detail, tenant, consumer, message_key, destination, parked_id, reason, error)
select parked_at, now() + interval '90 days', 'operator', 'retry', '', '', tenant, consumer, message_key, '', id, reason, error from inbox_parked`},
	{"steps", `insert into inbox_steps (tenant, consumer, message_key, step, kind, status, started_at, finished_at)
select tenant, consumer, message_key, s, 'call', 'done', processed_at, processed_at
from inbox, unnest(array['reserve', 'charge']) s where consumer = 'checkout'`},
	{"open calls", `with runs as (
  insert into inbox (tenant, consumer, message_key, status, lease_until)
  select 'tenant-0', 'checkout', k, 'processing', now() from unnest(array['stopped-message', 'stopped-request']) k returning *)
insert into inbox_steps (tenant, consumer, message_key, step, kind, status, correlation_id)
select tenant, consumer, message_key, 'charge', 'call', 'started', 'call-of-' || message_key from runs;
insert into inbox_parked (tenant, consumer, message_key, state, reason, error, dead_at)
values ('tenant-0', 'checkout', 'stopped-message', 'dead', 'needs reconciliation', 'the outcome of charge is unknown', now())`},
	{"outbox", `insert into inbox_outbox (tenant, destination, lane, message_id, body, created_at)
select 'tenant-' || i % {tenants}, (array['invoices', 'parcels'])[i % 2 + 1], i, 'out/' || i, convert_to(repeat('x', 300), 'UTF8'), now()
from generate_series(1, 1000) i`},
	{"statistics", `vacuum analyze`},
	{"checkpoint", `checkpoint`}, // Otherwise the first cases would wait for the writes above.
}

// fillDashboard writes dashboardData, and checks that every tenant uses every consumer.
func fillDashboard(ctx context.Context, d *database, o *dashboardOptions, messages io.Writer) error {
	sizes := strings.NewReplacer("{keys}", strconv.Itoa(o.keys), "{tenants}", strconv.Itoa(o.tenants),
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
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var pairs int
	if err := d.admin.QueryRow(ctx, `select count(*) from (select distinct tenant, consumer from inbox) p`).Scan(&pairs); err != nil {
		return fmt.Errorf("count the tenants: %w", err)
	}
	if pairs != 3*o.tenants {
		return fmt.Errorf("the inbox has %d pairs of tenant and consumer, not %d", pairs, 3*o.tenants)
	}
	return nil
}
