package sqlstore

import (
	"fmt"

	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// macros holds the expressions in which databases differ, as PostgreSQL writes them. Syntax.Macros and citusMacros
// replace some. A template uses a macro as {name} or {name argument}. ARG stands for the argument. Macros nest.
//
// PostgreSQL stores times as timestamptz, the others as microseconds since 1970. The arguments of {time} and
// {interval} are microseconds everywhere.
//
// For example, with the schema "shop", the template
//
//	select id from @inbox_parked as p where {due-at} <= {now} {try-lock p}
//
// becomes this on PostgreSQL. SQLite's macros give it a clock in microseconds and no lock.
//
//	select id from "shop".inbox_parked as p
//	where coalesce(p.next_attempt_at, p.parked_at) <= clock_timestamp() for update of p skip locked
var macros = map[string]string{
	// The database's clock. {now-ceiling} rounds up one that lacks microseconds.
	"now":         `clock_timestamp()`,
	"now-ceiling": `{now}`,
	// The start of the statement. Unlike {now}, PostgreSQL can look it up in an index.
	"start":     `statement_timestamp()`,
	"infinity":  `'infinity'::timestamptz`,
	"-infinity": `'-infinity'::timestamptz`,

	// Conversions from and to microseconds. PostgreSQL multiplies intervals in floating point, so
	// {time} adds the seconds separately to stay exact for distant years.
	"interval": `((ARG)::bigint * interval '1 microsecond')`,
	"time":     `(timestamptz 'epoch' + (ARG)::bigint / 1000000 * interval '1 second' + {interval (ARG)::bigint % 1000000})`,
	"micros":   `(extract(epoch from ARG) * 1000000)::bigint`,
	// Converts a time to UTC, or back. Adding an interval in between does not depend on the time zone.
	"utc": `((ARG) at time zone 'UTC')`,

	"empty":    `''::bytea`,
	"bytes":    `ARG::bytea`,
	"json":     `(ARG)::text::jsonb`,
	"skipped":  `ARG ->> 'skipped'`,
	"unhex":    `decode(ARG, 'hex')`,
	"strpos":   `strpos(ARG)`,
	"greatest": `greatest(ARG)`, // Other databases return NULL if any value is NULL.
	"least":    `least(ARG)`,

	// A text column as a value of {json-objects}.
	"text": `ARG`,
	// Aggregates the rows into the text of a JSON array. ARG are the names and values of each object.
	"json-objects": `coalesce(json_agg(json_build_object(ARG)), '[]')::text`,

	// Conditions on parked row p, in the form in which the planner matches inbox_parked_due.
	"no-lane":  `(p.lane = '')`,
	"has-lane": `(p.lane = '') is false`,
	// True if the parked row ARG is in inbox_parked_lanes.
	"in-lanes": `ARG.lane <> {empty} and ARG.state in ('retry', 'waiting')`,
	// The same for the index of dead letters by lane.
	"dead-in-lanes": `ARG.lane <> {empty} and ARG.state = 'dead'`,
	// The indexed times of a pending and of a dead parked row p, and the indexed lane of a refused outbox row h.
	"due-at":    `coalesce(p.next_attempt_at, p.parked_at)`,
	"died-at":   `coalesce(p.dead_at, p.parked_at)`,
	"held-lane": `h.lane`,
	// Compares a parked row's lane; use it with "order by lane, id". If most rows are in one lane, PostgreSQL
	// expects an equality to match any row, and reads them all to find another lane. A range needs the index.
	"is-lane": `between ARG and ARG`,

	// Row locks on the table ARG.
	"lock":      `for update of ARG`,
	"try-lock":  `for update of ARG skip locked`,
	"try-share": `for key share of ARG skip locked`,
	// The same for rows of several tenants. Citus takes no lock, so {route} must repeat the condition.
	"lock-across":     `{lock ARG}`,
	"try-lock-across": `{try-lock ARG}`,
	// A further condition that only Citus needs.
	"route": ``,
	// See driver.CheckpointState.Server. The object ids change if a dump or a copy replaces the tables on the same server.
	"server": `concat({micros pg_postmaster_start_time()}, ' ',
  (select d.oid from pg_database as d where d.datname = current_database()), ' ', (select s.tableoid from @inbox_schema as s limit 1))`,
	// On Citus, a text that changes whenever the coordinator starts, recovers from a crash or is replaced.
	"server-start": `''`,
	// A table of Citus's coordinator, in a subquery that refers to a sharded one.
	"unsharded": `ARG`,
	// True if the key of row i has a parked row w that meets ARG, and was parked before the key expired.
	"parked-before-expiry": `exists (select 1 from @inbox_parked as w {force-index inbox_parked_message}
    where w.tenant = i.tenant and w.consumer = i.consumer and w.message_key = i.message_key
      and {filter w.parked_at < i.expires_at and ARG})`,
	// True if a repair has planned the key of row i.
	"in-repair": `exists (select 1 from @inbox_repair_keys as r {force-index primary}
    where r.tenant = i.tenant and r.consumer = i.consumer and r.message_key = i.message_key)`,

	// IN with a subquery that runs exactly once, as LIMIT with SKIP LOCKED requires.
	"in":       `= any(array(ARG))`,
	"in-ids":   `{in select t.id from {list ARG id bigint} as t}`,
	"in-times": `{in select {time t.id} from {list ARG id bigint} as t}`,
	"in-texts": `{in select t.k from {list ARG k text} as t}`,
	// Matches the rows of inbox that "select ... ARG" finds as i. On PostgreSQL it misses a row
	// that another transaction updates during the statement.
	"inbox-rows": `ctid {in select i.ctid ARG}`,

	// The next macros keep plans independent of statistics, see pgsql's planner.go.
	//
	// A further condition that is always true, after the first use of $1. It makes PostgreSQL plan each call for the
	// table's current size: a plan for a known $1 drops the subquery, and one for any $1 seems too expensive to keep.
	"replan": `and ($1 is not null or (select count(*) from generate_series(1, 1000000)) > 0)`,
	// A LIMIT that the planner cannot see. If it expected fewer rows than that, it might read and sort all of them.
	"limit": `limit (select (ARG)::bigint)`,
	// Joins each row of a list with the row i of inbox, or p of inbox_parked, whose unique key is in the condition ARG.
	// A plain join may read the table once and look its rows up in the list.
	"join-inbox":  `cross join lateral (select i.* from @inbox as i where ARG offset 0) as i`,
	"join-parked": `cross join lateral (select p.* from @inbox_parked as p where ARG offset 0) as p`,
	// The same for the steps s of a key.
	"join-steps": `cross join lateral (select s.* from @inbox_steps as s where ARG offset 0) as s`,
	// The same as the WHERE clause of an UPDATE or DELETE of i. The transaction must have locked the rows.
	"where-inbox": `cross join lateral (select i.ctid, i.tableoid from @inbox as i where ARG offset 0) as found
  where i.ctid = found.ctid and {filter i.tableoid = found.tableoid}`,
	// Ends a DELETE of the rows x that have the key of a row of the table ARG. Unlike an equality, ANY suits no merge join. So
	// the planner does not consider reading all of x's index, which seems free while that table is nearly empty.
	"with-keys-of": `using ARG where x.tenant = any(array[ARG.tenant]) and x.consumer = ARG.consumer and x.message_key = ARG.message_key`,
	// A column as inbox_scheduled_timer or inbox_scheduled_message has it, so that no other index can serve the condition.
	"of-timer":   `ARG collate "POSIX"`,
	"of-message": `(ARG || '')`,
	// A condition for which PostgreSQL uses no index.
	"filter": `(ARG) is true`,
	// Precedes a {filter} in an UPDATE or DELETE, and finds its rows as the query "select ... ARG" finds its rows f. It misses
	// a row that another transaction updates during the statement. Other databases find the rows by the filter.
	"found-by": `ctid {in select f.ctid ARG} and`,
	// A statement that gives the queries after it one lasting plan that reads indexes. It has the name SetPlanner.
	"keep-plan": `select ` + pgsql.ByIndex + `, set_config('plan_cache_mode', 'force_generic_plan', true)`,

	// A statement that makes the rest of the transaction read indexes in order and stop early,
	// even if the statistics are stale. JIT is off because the disabled plans inflate the costs.
	"read-by-index": `select ` + pgsql.InOrder,
	// The counterpart for databases with hints, after a table's name.
	"indexed-by": ``,

	// Hints for a database that locks the rows that it reads. {outbox-by-id} is for queued rows.
	"force-index":  ``,
	"outbox-by-id": `{indexed-by inbox_outbox_queue}`,
	// Ends a query that must see the row with which an INSERT has collided, whatever the snapshot is.
	"latest": ``,
	// Makes a tenant column compare byte by byte. On Citus it has the collation of the user's tables.
	"bytewise": `ARG collate "C"`,
	// The number of the interval that has the time ARG. The intervals begin at $1 and last $2 microseconds.
	"interval-number": `cast(floor(date_part('epoch', ARG - $1) * 1000000 / cast($2 as bigint)) as bigint)`,
	// The cheapest GROUP BY of table inbox that includes the consumer.
	"by-consumer": `consumer`,
	// A table that includes the started steps. With inbox_steps itself, PostgreSQL estimates a look-up for every
	// step, and spends most of the time compiling the plan.
	"started-steps": `(select * from @inbox_steps where status = 'started' offset 0)`,
	// A statement about a savepoint, when it is sent by itself.
	"alone": `ARG` + pgsql.OnlyPrimary,
	// Rolls back to a savepoint that is not needed any more.
	"undo-savepoint": `rollback to savepoint ARG; release savepoint ARG`,
	// A statement that makes the server end the transaction if the client stalls, so that its locks are freed.
	"end-if-idle": `select set_config('idle_in_transaction_session_timeout', '15s', true)`,
}

var postgresSyntax = Syntax{
	Name: "postgres", WritesInWith: true, mayDistribute: true, Respell: pgsql.ReadPrimary,
	List: func(param string, columns []ListColumn) string {
		return "(select " + CastElements(columns) + "n from json_array_elements(" + param + "::text::json) with ordinality as e (value, n))"
	},
}

// CastElements returns the select list, with a trailing comma, that reads columns from the JSON array "value".
func CastElements(columns []ListColumn) (list string) {
	for i, c := range columns {
		list += fmt.Sprintf("cast(value ->> %d as %s) as %s, ", i, c.Type, c.Name)
	}
	return list
}
