package sqlstore

import (
	"fmt"

	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// macros holds the expressions in which databases differ, as PostgreSQL writes them. Syntax.Macros and citusMacros
// override some of them. A template uses a macro as {name} or {name argument}. ARG stands for the argument. Macros
// nest. macros.md lists each macro with its SQL in every dialect.
//
// PostgreSQL stores times as timestamptz, and the other databases store them as microseconds since 1970. The arguments
// of {time} and {interval} are microseconds everywhere.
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
	// The database's clock. If that clock has only milliseconds, {now-ceiling} rounds it up.
	"now":         `clock_timestamp()`,
	"now-ceiling": `{now}`,
	// The time at which the statement started. PostgreSQL can use it as the bound of an index scan, unlike {now}.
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

	// Values and functions that the databases spell differently. {empty} is an empty byte string, and {skipped} reads
	// the field "skipped" of a JSON column.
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

	// Whether parked row p has a lane (an ordering group), written so that the planner can use the index
	// inbox_parked_due.
	"no-lane":  `(p.lane = '')`,
	"has-lane": `(p.lane = '') is false`,
	// True if the parked row ARG waits to run in a lane. These are the rows of the index inbox_parked_lanes.
	"in-lanes": `ARG.lane <> {empty} and ARG.state in ('retry', 'waiting')`,
	// True if the parked row ARG is a dead letter in a lane, written so that the planner can use the index of those
	// rows.
	"dead-in-lanes": `ARG.lane <> {empty} and ARG.state = 'dead'`,
	// Expressions that have an index: when parked row p is due, when it became dead or discarded, and the lane of an
	// outbox row h that the broker has rejected.
	"due-at":    `coalesce(p.next_attempt_at, p.parked_at)`,
	"died-at":   `coalesce(p.dead_at, p.parked_at)`,
	"held-lane": `h.lane`,
	// Follows a parked row's lane, and compares it with ARG; use it with "order by lane, id". It is a range and not an
	// equality, because a range makes PostgreSQL use the index. If most rows are in one lane, PostgreSQL expects an
	// equality to match almost any row, and so reads the whole table to find a row of another lane.
	"is-lane": `between ARG and ARG`,

	// Row locks on the table ARG.
	"lock":      `for update of ARG`,
	"try-lock":  `for update of ARG skip locked`,
	"try-share": `for key share of ARG skip locked`,
	// Row locks for a query that may select rows of several tenants. Citus cannot lock across shards and takes no lock
	// here, so the write must repeat the query's condition in {route}.
	"lock-across":     `{lock ARG}`,
	"try-lock-across": `{try-lock ARG}`,
	// A further condition that only Citus needs.
	"route": ``,
	// A text that identifies the running server, see driver.CheckpointState.Server. The object ids change if a dump or
	// a copy replaces the tables on the same server.
	"server": `concat({micros pg_postmaster_start_time()}, ' ',
  (select d.oid from pg_database as d where d.datname = current_database()), ' ', (select s.tableoid from @inbox_schema as s limit 1))`,
	// On Citus, a text that changes whenever the coordinator starts, recovers from a crash or is replaced.
	"server-start": `''`,
	// Wraps the table ARG, which is on Citus's coordinator, in a subquery that also refers to a sharded table.
	"unsharded": `ARG`,
	// True if the key of row i has a parked row w that meets ARG, and was parked before the key expired.
	"parked-before-expiry": `exists (select 1 from @inbox_parked as w {force-index inbox_parked_message}
    where w.tenant = i.tenant and w.consumer = i.consumer and w.message_key = i.message_key
      and {filter w.parked_at < i.expires_at and ARG})`,
	// True if a repair (an operator's rerun of handled keys) still has to run the key of row i.
	"in-repair": `exists (select 1 from @inbox_repair_keys as r {force-index primary}
    where r.tenant = i.tenant and r.consumer = i.consumer and r.message_key = i.message_key)`,

	// IN with a subquery that runs exactly once, as LIMIT with SKIP LOCKED requires.
	"in": `= any(array(ARG))`,
	// IN with the ids, times or texts in the list ARG, which IDList or TextList encodes.
	"in-ids":   `{in select t.id from {list ARG id bigint} as t}`,
	"in-times": `{in select {time t.id} from {list ARG id bigint} as t}`,
	"in-texts": `{in select t.k from {list ARG k text} as t}`,
	// Matches the rows of inbox that "select ... ARG" finds as i. On PostgreSQL it misses a row
	// that another transaction updates during the statement.
	"inbox-rows": `ctid {in select i.ctid ARG}`,

	// The next macros keep plans independent of statistics, see pgsql/planner.go.
	//
	// A further condition that is always true. It must come after the first use of $1. It makes PostgreSQL plan each
	// call anew, for the table's current size. A custom plan knows $1 and drops the expensive subquery. A generic plan
	// has to include the subquery, and so seems too expensive to keep.
	"replan": `and ($1 is not null or (select count(*) from generate_series(1, 1000000)) > 0)`,
	// A LIMIT whose value the planner cannot see. If the planner expected fewer rows than the limit, it might read and
	// sort all matching rows.
	"limit": `limit (select (ARG)::bigint)`,
	// The same for a query across all tenants of a table that Citus distributes. Citus rejects a subquery there.
	"limit-across": `{limit ARG}`,
	// Joins each row of a list with the row i of inbox, or p of inbox_parked, whose unique key is in the condition ARG.
	// With a plain join, PostgreSQL may scan the whole table and look its rows up in the list.
	"join-inbox":  `cross join lateral (select i.* from @inbox as i where ARG offset 0) as i`,
	"join-parked": `cross join lateral (select p.* from @inbox_parked as p where ARG offset 0) as p`,
	// Like {join-inbox}, for the pipeline steps s of a key.
	"join-steps": `cross join lateral (select s.* from @inbox_steps as s where ARG offset 0) as s`,
	// Like {join-inbox}, but as the WHERE clause of an UPDATE or DELETE of i. The transaction must have locked the
	// rows.
	"where-inbox": `cross join lateral (select i.ctid, i.tableoid from @inbox as i where ARG offset 0) as found
  where i.ctid = found.ctid and {filter i.tableoid = found.tableoid}`,
	// Ends a DELETE of the rows x whose keys are in the table ARG. It compares with ANY, because ANY rules out a merge
	// join. A merge join would read all of x's index, which the planner considers free while that table is nearly
	// empty.
	"with-keys-of": `using ARG where x.tenant = any(array[ARG.tenant]) and x.consumer = ARG.consumer and x.message_key = ARG.message_key`,
	// The column ARG, written as in the index inbox_scheduled_timer or inbox_scheduled_message, so that no other index
	// can serve the condition.
	"of-timer":   `ARG collate "POSIX"`,
	"of-message": `(ARG || '')`,
	// A condition for which PostgreSQL uses no index.
	"filter": `(ARG) is true`,
	// Precedes a {filter} in an UPDATE or DELETE. PostgreSQL then changes the rows f that the query "select ... ARG"
	// finds, and misses a row that another transaction updates during the statement. Other databases ignore this macro,
	// and find the rows by the filter.
	"found-by": `ctid {in select f.ctid ARG} and`,
	// A statement that makes the queries after it use indexes and keep a generic plan. Give it the Name SetPlanner.
	"keep-plan": `select ` + pgsql.ByIndex + `, set_config('plan_cache_mode', 'force_generic_plan', true)`,

	// A statement that makes the rest of the transaction read indexes in order and stop early,
	// even if the statistics are stale. JIT is off because the disabled plans inflate the costs.
	"read-by-index": `select ` + pgsql.InOrder,
	// An index hint after a table's name, for the databases that have hints and no {read-by-index}.
	"indexed-by": ``,

	// Index hints for MySQL, which locks every row that a statement reads. {outbox-by-id} is for finding outbox rows
	// without a retry_at by their ids.
	"force-index":  ``,
	"outbox-by-id": `{indexed-by inbox_outbox_queue}`,
	// Ends a query that must see the row with which an INSERT has collided, whatever the snapshot is.
	"latest": ``,
	// Makes a tenant column compare byte by byte. On Citus it has the collation of the user's tables.
	"bytewise": `ARG collate "C"`,
	// The number of the interval that contains the time ARG. The first interval begins at $1, and each lasts $2
	// microseconds.
	"interval-number": `cast(floor(date_part('epoch', ARG - $1) * 1000000 / cast($2 as bigint)) as bigint)`,
	// The cheapest GROUP BY of table inbox that includes the consumer.
	"by-consumer": `consumer`,
	// A table that has at least the pipeline steps with the status 'started'. With inbox_steps itself, PostgreSQL would
	// estimate a look-up for every step, and spend most of the time on JIT compilation.
	"started-steps": `(select * from @inbox_steps where status = 'started' offset 0)`,
	// Wraps the savepoint statement ARG when it is sent by itself, see pgsql.OnlyPrimary.
	"alone": `ARG` + pgsql.OnlyPrimary,
	// Rolls back to a savepoint that is not needed any more.
	"undo-savepoint": `rollback to savepoint ARG; release savepoint ARG`,
	// A statement that makes the server end the transaction if the client stalls, so that its locks are freed.
	"end-if-idle": `select set_config('idle_in_transaction_session_timeout', '15s', true)`,
}

// postgresSyntax is the Syntax of PostgreSQL, which overrides no macro. Its Respell marks each query so that Pgpool-II
// sends it to the primary.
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
