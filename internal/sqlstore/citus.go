package sqlstore

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore/pgadvice"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// On Citus, the tables in migrate.Distributed are sharded by tenant, and the others are ordinary tables
// of the coordinator. A statement on a sharded table has to follow these rules:
//
//   - It locks rows only if {route} or a condition on the tenant limits it to one shard.
//   - It joins sharded tables only by tenant, and an ordinary table only as {unsharded} or in an uncorrelated subquery.
//   - An UPDATE or DELETE calls no volatile function, and no stable one on a column or inside CASE or
//     COALESCE. Adding to a time is stable, except inside {utc}. Subqueries may call stable functions freely.
//
// For example, the purge has found 1,000 expired keys of the tenants a, b and c. PostgreSQL deletes them with one statement, and
// skips locked rows. Citus rejects such a lock across shards. If a and c are in one shard and b in another, byShard makes two
// groups. The first statement gets {"a","c"} as an array (see RouteArgs), from which Citus sees that one shard is enough.

// citusMacros replaces macros of PostgreSQL.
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
	"filter":          `(ARG)`,
	"found-by":        ``,
	"replan":          ``,
	"join-inbox":      `join @inbox as i on ARG`,
	"join-steps":      `join @inbox_steps as s on ARG`,
	"where-inbox":     `where ARG`,
	"with-keys-of":    `where (tenant, consumer, message_key) in (select ARG.tenant, ARG.consumer, ARG.message_key from ARG)`,
	// A ctid repeats in each shard. $1 are the tenants, see purge.route.
	"inbox-rows": `tenant = any($1::text[]) and (tenant, consumer, message_key) in (select i.tenant, i.consumer, i.message_key ARG)`,

	// A shard gets an ordinary table as a list without an index, which EXISTS would scan for each row. So these
	// conditions look the key up in a JSON object, which is a binary search.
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

// isDistributed finds the trigger that Citus puts on its tables. Citus's own catalog would make the
// query fail on other servers. So would a schema that the role may not use, before Store.CheckAccess could name it.
const isDistributed = `select t.oid is not null, exists (select from pg_trigger as g
  where g.tgrelid = t.oid and g.tgfoid = t.proc), t.proc is not null
from (select to_regclass(case when not exists (select from pg_namespace as n
    where n.nspname = $2::text::name and not has_schema_privilege(n.oid, 'usage')) then $1::text end)::oid as oid,
  to_regproc('pg_catalog.citus_truncate_trigger')::oid as proc) as t`

// Detect finds out whether Citus has distributed the tables. Call it before Expand. Once it has found the
// tables, it sends nothing until Forget.
func (d *Dialect) Detect(ctx context.Context, run Runner) error {
	if d.Detected() {
		return nil
	}
	var exists, citus, extension bool
	if err := run(ctx, statement(isDistributed, d.prefix+"inbox", d.schema).Scan(&exists, &citus, &extension)); err != nil || !exists {
		return err
	}
	var apart *string
	if extension && !citus {
		if err := run(ctx, statement(pgadvice.FirstDistributed).Scan(&apart)); err != nil {
			return err
		}
	}
	d.apart.Store(apart)
	d.citus.Store(citus)
	d.extension.Store(extension)
	d.detected.Store(true)
	return nil
}

// Detected reports whether Detect has nothing to do.
func (d *Dialect) Detected() bool { return !d.mayDistribute || d.detected.Load() }

// Forget makes the next Detect ask the database again.
func (d *Dialect) Forget() { d.detected.Store(false) }

// IsCitus reports the result of Detect.
func (d *Dialect) IsCitus() bool { return d.citus.Load() }

// HasCitus reports whether Detect has found the extension. A handler's tables may then be distributed even if
// the inbox is not.
func (d *Dialect) HasCitus() bool { return d.extension.Load() }

// CitusFindings returns the findings of Detect that keep a part from starting.
func (d *Dialect) CitusFindings() []driver.Finding {
	if table := d.apart.Load(); table != nil {
		return []driver.Finding{pgadvice.Undistributed(*table)}
	}
	return nil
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
	// durableWorkers is pgsql.Durable for the workers.
	durableWorkers = `{on-workers set local synchronous_commit = on}`

	// openGuard replaces the guard row, which would be a write on the coordinator. COMMIT runs the query
	// of an open cursor WITH HOLD, and this one fails. closeGuard precedes the store's own COMMIT.
	openGuard  = `declare ackafter_guard cursor with hold for select ('the inbox ends this transaction, not handler ' || pg_backend_pid())::integer`
	closeGuard = `close ackafter_guard`

	// useTwoPhase deletes no row. A write to a Citus table on the coordinator makes Citus commit the
	// transaction in two phases. Otherwise it commits a single worker first, and then the coordinator.
	useTwoPhase = `delete from @inbox_guard where id = 0`
)

// keepAtomic returns the SQL that precedes COMMIT on Citus. It runs useTwoPhase if the handler has written to
// an ordinary table of the coordinator, because a crash could otherwise commit the claim without that write.
//
// A parked row should be deleted after the worker's commit, so that the next message of its lane sees
// this one's writes. If a crash leaves the row, its next attempt is a duplicate.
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

// byShard splits items into groups whose tenants are in one shard, in the order of the shards. Other
// databases have one group.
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

// RouteArgs returns the argument of a {route} that compares with an array of the items' tenants. Other
// databases take none. Citus cannot route by a {list}.
func RouteArgs[T any](d *Dialect, items []T, tenant func(T) string) []any {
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
