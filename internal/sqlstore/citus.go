package sqlstore

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore/pgadvice"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// This file adapts the PostgreSQL statements to Citus, an extension that spreads tables over a coordinator and several
// worker servers. On Citus, the tables in migrate.Distributed are sharded by tenant, and the others are ordinary tables
// of the coordinator. A statement on a sharded table has to follow these rules:
//
//   - It locks rows only if {route} or a condition on the tenant limits it to one shard.
//   - It joins sharded tables only by tenant, and an ordinary table only as {unsharded} or in an uncorrelated subquery.
//   - An UPDATE or DELETE calls no volatile function, and no stable one on a column or inside CASE or COALESCE. Adding
//     an interval to a time counts as a stable function, except inside {utc}. Subqueries may call stable functions
//     freely.
//
// For example, the purge has found 1,000 expired keys of the tenants a, b and c. PostgreSQL deletes them with one statement, and
// skips locked rows. Citus rejects such a lock across shards. If a and c are in one shard and b in another, byShard makes two
// groups. The first statement gets {"a","c"} as an array (see RouteArgs), from which Citus sees that one shard is enough.
//
// Braces in the SQL hold a macro, and @ precedes a table's name; see macros.md.

// citusState is what a Dialect (see dialect.go) knows about Citus. Detect sets all fields but the last.
type citusState struct {
	detected    atomic.Bool            // Detect has found the tables
	distributed atomic.Bool            // the inbox is distributed
	extension   atomic.Bool            // Citus is installed
	apart       atomic.Pointer[string] // a distributed table's name, if the inbox is not distributed
	advanced    sync.Map               // by table: the value of {server-start} when skipUsedIDs last advanced its sequence
}

// citusMacros overrides the macros in macros.go when the tables are distributed.
var citusMacros = map[string]string{
	"now":  `statement_timestamp()`,
	"time": `{utc timestamp 'epoch' + (ARG)::bigint / 1000000 * interval '1 second' + {interval (ARG)::bigint % 1000000}}`,

	"route":           `and ARG`,
	"server-start":    `concat({micros pg_postmaster_start_time()}, ' ', pg_last_wal_replay_lsn())`,
	"server":          `{server-start}`,
	"started-steps":   `@inbox_steps`,
	"unsharded":       `(select * from ARG)`,
	"lock-across":     ``,
	"try-lock-across": ``,
	"limit-across":    `limit ARG`,
	"filter":          `(ARG)`,
	"found-by":        ``,
	"replan":          ``,
	"join-inbox":      `join @inbox as i on ARG`,
	"join-steps":      `join @inbox_steps as s on ARG`,
	"where-inbox":     `where ARG`,
	"with-keys-of":    `where (tenant, consumer, message_key) in (select ARG.tenant, ARG.consumer, ARG.message_key from ARG)`,
	// A ctid is unique only within a shard, so this matches rows by key. $1 is the array of their tenants, see
	// purge.route.
	"inbox-rows": `tenant = any($1::text[]) and (tenant, consumer, message_key) in (select i.tenant, i.consumer, i.message_key ARG)`,

	// Citus sends an ordinary table to a shard as a list without an index, which EXISTS would scan for each row. So
	// these conditions look the key up in a JSON object, which is a binary search.
	"json-key": `jsonb_build_array(ARG.tenant::text, ARG.consumer, ARG.message_key)::text collate "C"`,
	"parked-before-expiry": `coalesce(((select jsonb_object_agg(g.name, g.first) from (select {json-key w} as name, {micros min(w.parked_at)} as first
    from @inbox_parked as w where ARG group by 1) as g) ->> ({json-key i}))::bigint < {micros i.expires_at}, false)`,
	"in-repair": `(select jsonb_object_agg({json-key r}, 0) from @inbox_repair_keys as r) ->> ({json-key i}) is not null`,

	// Citus has no generic plan for a query that also reads an ordinary table.
	"keep-plan":     `select ` + pgsql.ByIndex,
	"read-by-index": `{on-workers ` + pgsql.InOrderText + `}`,
	// Runs SET LOCAL statements on the coordinator and the workers. It restores the
	// propagation setting, so that a handler's SET LOCAL behaves as the user has configured.
	"on-workers": `do $do$ declare was text := current_setting('citus.propagate_set_commands'); begin
  set local citus.propagate_set_commands = local; ARG; perform set_config('citus.propagate_set_commands', was, true); end $do$`,
}

// isDistributed returns whether the table $1 in the schema $2 exists, whether Citus has distributed it, and whether
// Citus is installed. It looks for the trigger that Citus puts on its tables, because a query of Citus's own catalog
// would fail on other servers. It skips a schema that the role may not use, because that would fail the query too,
// before Store.CheckAccess could report the missing privilege.
const isDistributed = `select t.oid is not null, exists (select from pg_trigger as g
  where g.tgrelid = t.oid and g.tgfoid = t.proc), t.proc is not null
from (select to_regclass(case when not exists (select from pg_namespace as n
    where n.nspname = $2::text::name and not has_schema_privilege(n.oid, 'usage')) then $1::text end)::oid as oid,
  to_regproc('pg_catalog.citus_truncate_trigger')::oid as proc) as t`

// Detect finds out whether Citus has distributed the tables. Call it before Expand. Once it has found the tables, it
// sends no further query until Forget is called.
func (d *Dialect) Detect(ctx context.Context, run Runner) error {
	if d.Detected() {
		return nil
	}
	var exists, citus, extension bool
	if err := run(ctx, statement(isDistributed, d.prefix+"inbox", d.schema).Scan(&exists, &citus, &extension)); err != nil || !exists {
		return err
	}
	// If Citus is installed but the inbox is not distributed, look for a table of the user's that is. StartFindings
	// reports that combination as an error.
	var apart *string
	if extension && !citus {
		if err := run(ctx, statement(pgadvice.FirstDistributed).Scan(&apart)); err != nil {
			return err
		}
	}
	d.citus.apart.Store(apart)
	d.citus.distributed.Store(citus)
	d.citus.extension.Store(extension)
	d.citus.detected.Store(true)
	return nil
}

// Detected reports whether Detect has nothing to do: it has already found the tables, or the database is not
// PostgreSQL.
func (d *Dialect) Detected() bool { return !d.mayDistribute || d.citus.detected.Load() }

// Forget makes the next Detect ask the database again.
func (d *Dialect) Forget() { d.citus.detected.Store(false) }

// IsCitus reports whether Detect has found that Citus has distributed the inbox's tables.
func (d *Dialect) IsCitus() bool { return d.citus.distributed.Load() }

// HasCitus reports whether Detect has found the extension. A handler's tables may then be distributed even if
// the inbox is not.
func (d *Dialect) HasCitus() bool { return d.citus.extension.Load() }

// StartFindings returns the findings of Detect and Store.CheckAccess that keep a consumer or another component of the
// service from starting: an inbox that is not distributed although other tables are, and unlogged tables.
func (d *Dialect) StartFindings() (found []driver.Finding) {
	if table := d.citus.apart.Load(); table != nil {
		found = append(found, pgadvice.Undistributed(*table))
	}
	if unlogged := d.unlogged.Load(); unlogged != nil {
		found = append(found, *unlogged...)
	}
	return found
}

// MakeDurable returns the template that makes a PostgreSQL transaction's commit durable.
func (d *Dialect) MakeDurable() string {
	if d.IsCitus() {
		return durableWorkers
	}
	return "select " + pgsql.Durable
}

// Statements of a transaction on Citus.
const (
	// durableWorkers makes the workers' commits wait for the disk, as pgsql.Durable does on a single server.
	durableWorkers = `{on-workers set local synchronous_commit = on}`

	// openGuard makes a handler's own COMMIT fail. Plain PostgreSQL uses a guard row for that (see addGuard), but on
	// Citus that row would be a write on the coordinator. openGuard instead opens a cursor WITH HOLD. COMMIT runs the
	// query of such a cursor, and this query fails. The store sends closeGuard before its own COMMIT.
	openGuard  = `declare ackafter_guard cursor with hold for select ('the inbox ends this transaction, not handler ' || pg_backend_pid())::integer`
	closeGuard = `close ackafter_guard`

	// useTwoPhase makes Citus commit the transaction in two phases. It deletes no row, but it counts as a write to a
	// Citus table on the coordinator. Without such a write, Citus commits a single worker first, and then the
	// coordinator.
	useTwoPhase = `delete from @inbox_guard where id = 0`
)

// keepAtomic returns the SQL that precedes COMMIT on Citus. It runs useTwoPhase if the handler has written to
// an ordinary table of the coordinator, because a crash could otherwise commit the claim without that write.
//
// Writes to inbox_parked do not count. The deletion of a parked row should commit after the worker, so that the next
// message of its lane (its ordering group) sees this message's writes. If a crash leaves the row, its next attempt is a
// duplicate.
func (d *Dialect) keepAtomic() string {
	body := d.Expand(`begin if pg_current_xact_id_if_assigned() is not null then
  if exists (select from pg_locks as l join pg_class as c on c.oid = l.relation
    where l.pid = pg_backend_pid() and l.mode <> 'AccessShareLock' and c.relkind = 'r' and c.relname <> 'inbox_parked'
    and c.oid not in (select logicalrelid from pg_dist_partition)) then ` + useTwoPhase + `; end if;
end if; end`)
	return `do E'` + literalEscaper.Replace(body) + `'` // The schema's name may contain any dollar quote.
}

// WorkerMayHaveCommitted reports whether an error in response to COMMIT leaves the outcome unknown. Citus
// sends an ordinary error if a worker does not confirm its commit, whatever the reason.
func (d *Dialect) WorkerMayHaveCommitted(err error) bool {
	return d.IsCitus() && (sqlstate.Is(err, sqlstate.InternalError) || Classify(sqlstate.Of(err)) == driver.ClassUnavailable)
}

var literalEscaper = strings.NewReplacer(`\`, `\\`, `'`, `''`)

// byShard splits items into groups whose tenants are in one shard, in the order of the shards. Without Citus, all items
// form one group.
func byShard[T any](ctx context.Context, d *Dialect, run Runner, items []T, tenant func(T) string) ([][]T, error) {
	if !d.IsCitus() || len(items) <= 1 {
		return slices.Collect(slices.Chunk(items, max(len(items), 1))), nil
	}
	tenants := List(items, func(item T) []any { return []any{tenant(item)} })
	ids, err := Query(ctx, run, statement(`select get_shard_id_for_distribution_column($2::text::regclass, t.tenant)
from {list $1 tenant text} as t order by t.n`, tenants, d.prefix+"inbox"), func(id *int64) []any { return []any{id} })
	shards := map[int64][]T{}
	for i, id := range ids {
		shards[id] = append(shards[id], items[i])
	}
	var groups [][]T
	for _, id := range slices.Sorted(maps.Keys(shards)) {
		groups = append(groups, shards[id])
	}
	return groups, err
}

// RouteArgs returns the extra argument for a statement whose {route} compares the tenant with an array: the array of
// the items' tenants. Citus needs an array, because it cannot choose a shard from a {list}. Without Citus, RouteArgs
// returns nil.
func (d *Dialect) RouteArgs[T any](items []T, tenant func(T) string) []any {
	if !d.IsCitus() {
		return nil
	}
	quoted := make([]string, len(items))
	for i, item := range items {
		quoted[i] = `"` + elementEscaper.Replace(tenant(item)) + `"`
	}
	slices.Sort(quoted)
	return []any{"{" + strings.Join(slices.Compact(quoted), ",") + "}"}
}

var elementEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// On Citus, the ids of outbox rows come from a sequence on the coordinator, and a worker commits the rows without
// waiting for the coordinator's WAL. After a crash or a failover, the sequence can therefore repeat ids. The relay
// would then send rows out of order, or delete an unsent row that shares its id with a sent one.
//
// A two-phase commit would prevent that, but the coordinator would have to write for every message. Instead each
// process advances the sequence before its first insert after a start of the coordinator.
const (
	// mayAdvance returns whether the role may read the table $1 and use its sequence. It is false for a role that may
	// only insert.
	mayAdvance = `select case when has_table_privilege(to_regclass($1::text), 'select')
  then has_sequence_privilege(pg_get_serial_sequence($1::text, 'id'), 'usage') end is true`
	// ofCoordinator leaves out the ids of rows that were added through a worker, because each worker has its own range
	// of ids.
	ofCoordinator = ` where id < 1::bigint << 48`
	// advance calls nextval until the sequence of table $1 has reached $2. Unlike setval, that needs no further
	// privilege, and cannot set the sequence back behind a concurrent insert.
	advance = `select count(nextval(s)) from cast(pg_get_serial_sequence($1::text, 'id') as regclass) as s,
  generate_series(1, $2::bigint - coalesce(pg_sequence_last_value(s), nextval(s)))`
)

// skipUsedIDs advances the table's sequence past the stored ids, once for each start of the Citus coordinator. Call it
// before an insert into inbox_outbox or inbox_scheduled, in the same transaction. start is the value of {server-start},
// or empty if the caller has not read that. Without Citus it does nothing.
func (d *Dialect) skipUsedIDs(ctx context.Context, run Runner, table, start string) error {
	if err := d.Detect(ctx, run); err != nil || !d.IsCitus() {
		return err
	}
	if start == "" {
		if err := run(ctx, statement(`select {server-start}`).Scan(&start)); err != nil {
			return err
		}
	}
	// There is nothing to do if this process has advanced the sequence since the coordinator's last start.
	if known, _ := d.citus.advanced.Load(table); known == start {
		return nil
	}
	var allowed bool
	if err := run(ctx, statement(mayAdvance, d.prefix+table).Scan(&allowed)); err != nil || !allowed {
		return err
	}
	var last int64
	err := run(ctx, statement(`select coalesce(max(id), 0) from @`+table+ofCoordinator).Scan(&last))
	if err == nil && last > 0 {
		err = run(ctx, statement(advance, d.prefix+table, last))
	}
	if err == nil {
		d.citus.advanced.Store(table, start) // A rollback does not undo nextval.
	}
	return err
}
