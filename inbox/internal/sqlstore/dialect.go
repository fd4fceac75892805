package sqlstore

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
)

// macros holds everything in which the SQL of the two databases differs. A template uses a macro
// as {name} or {name argument}. ARG stands for the argument. Macros nest. See also citusMacros.
//
// PostgreSQL stores times as timestamptz, SQLite as microseconds since 1970. Arguments pass times
// and durations as microseconds to both.
var macros = map[string]struct{ postgres, sqlite string }{
	// The database's clock. SQLite's has only milliseconds, so {now-ceiling} rounds it up.
	"now":         {`clock_timestamp()`, `(cast(round(unixepoch('subsec') * 1000) as integer) * 1000)`},
	"now-ceiling": {`{now}`, `({now} + 999)`},
	// The start of the statement. Unlike {now}, PostgreSQL can look it up in an index.
	"start":     {`statement_timestamp()`, `{now}`},
	"infinity":  {`'infinity'::timestamptz`, `9223372036854775807`},
	"-infinity": {`'-infinity'::timestamptz`, `-9223372036854775808`},

	// Conversions from and to microseconds. PostgreSQL multiplies intervals in floating point, so
	// {time} adds the seconds separately to stay exact for distant years.
	"interval": {`((ARG)::bigint * interval '1 microsecond')`, `(ARG)`},
	"time":     {`(timestamptz 'epoch' + (ARG)::bigint / 1000000 * interval '1 second' + {interval (ARG)::bigint % 1000000})`, `(ARG)`},
	"micros":   {`(extract(epoch from ARG) * 1000000)::bigint`, `(ARG)`},
	// Converts a time to UTC, or back. Adding an interval in between does not depend on the time zone.
	"utc": {`((ARG) at time zone 'UTC')`, `(ARG)`},

	"empty":    {`''::bytea`, `x''`},
	"bytes":    {`ARG::bytea`, `ARG`},
	"json":     {`(ARG)::text::jsonb`, `ARG`},
	"unhex":    {`decode(ARG, 'hex')`, `unhex(ARG)`},
	"strpos":   {`strpos(ARG)`, `instr(ARG)`},
	"greatest": {`greatest(ARG)`, `max(ARG)`}, // SQLite returns NULL if any value is NULL.
	"least":    {`least(ARG)`, `min(ARG)`},

	// Aggregates the rows into the text of a JSON array. ARG are the names and values of each object.
	"json-objects": {`coalesce(json_agg(json_build_object(ARG)), '[]')::text`, `json_group_array(json_object(ARG))`},

	// Conditions on parked row p, in the form in which the planner matches inbox_parked_due.
	"no-lane":  {`(p.lane = '')`, `(p.lane = x'') = 1`},
	"has-lane": {`(p.lane = '') is false`, `(p.lane = x'') = 0`},
	// Compares a parked row's lane; use it with "order by lane, id". If most rows are in one lane, PostgreSQL
	// expects an equality to match any row, and reads them all to find another lane. A range needs the index.
	"is-lane": {`between ARG and ARG`, `= ARG`},

	// Row locks on the table ARG. SQLite locks the whole database instead.
	"lock":      {`for update of ARG`, ``},
	"try-lock":  {`for update of ARG skip locked`, ``},
	"try-share": {`for key share of ARG skip locked`, ``},
	// The same for rows of several tenants. Citus takes no lock, so {route} must repeat the condition.
	"lock-across":     {`{lock ARG}`, ``},
	"try-lock-across": {`{try-lock ARG}`, ``},
	// A further condition that only Citus needs.
	"route": {``, ``},
	// On Citus, a text that changes whenever the coordinator starts, recovers from a crash or is replaced.
	"server-start": {`''`, `''`},
	// A table of Citus's coordinator, in a subquery that refers to a sharded one.
	"unsharded": {`ARG`, `ARG`},

	// IN with a subquery that runs exactly once, as LIMIT with SKIP LOCKED requires.
	"in":     {`= any(array(ARG))`, `in (ARG)`},
	"in-ids": {`{in select t.id from {list ARG id bigint} as t}`, `{in select t.id from {list ARG id bigint} as t}`},
	// Matches the rows of inbox that "select ... ARG" finds as i. On PostgreSQL it misses a row
	// that another transaction updates during the statement.
	"inbox-rows": {`ctid {in select i.ctid ARG}`, `(tenant, consumer, message_key) in (select i.tenant, i.consumer, i.message_key ARG)`},

	// A statement that makes the rest of the transaction read indexes in order and stop early,
	// even if the statistics are stale. JIT is off because the disabled plans inflate the costs.
	"read-by-index": {`select set_config('enable_seqscan', 'off', true), set_config('enable_hashjoin', 'off', true),
  set_config('enable_mergejoin', 'off', true), set_config('enable_bitmapscan', 'off', true),
  set_config('enable_sort', 'off', true), set_config('jit', 'off', true)`, `select 1`},
	// SQLite's counterpart, after a table's name. It would scan a table that ANALYZE once found small.
	"indexed-by": {``, `indexed by ARG`},

	// A statement that makes the server end the transaction if the client stalls, so that its locks are freed.
	"end-if-idle": {`select set_config('idle_in_transaction_session_timeout', '15s', true)`, `select 1`},
}

// innermostMacro matches a macro whose argument contains no other.
var innermostMacro = regexp.MustCompile(`\{([a-z-]+)\s*([^{}]*)\}`)

// Dialect turns templates into the SQL of one database. It is safe for concurrent use.
//
// A template has @ before each table name, $1 for an argument, and the macros in dialect.go. The
// macro {list $1 id bigint, name text} is a subquery over the JSON that function List encodes.
// Its additional column n numbers the rows from 1.
type Dialect struct {
	sqlite bool
	prefix string

	detected, citus, extension atomic.Bool // see Detect
	advanced                   sync.Map    // by table: the {server-start} for which skipUsedIDs has run

	mu       sync.RWMutex
	expanded map[expansion]string
}

type expansion struct {
	template string
	citus    bool
}

// Postgres returns the dialect for tables in schema. With an empty schema, search_path finds them.
func Postgres(schema string) *Dialect {
	d := &Dialect{expanded: map[expansion]string{}}
	if schema != "" {
		d.prefix = `"` + strings.ReplaceAll(schema, `"`, `""`) + `".`
	}
	return d
}

// SQLite returns the dialect of SQLite.
func SQLite() *Dialect { return &Dialect{sqlite: true, expanded: map[expansion]string{}} }

// Prefix returns the quoted schema and a dot, or "".
func (d *Dialect) Prefix() string { return d.prefix }

// Expand returns the SQL for a template. It caches the result, so templates must not contain values.
func (d *Dialect) Expand(template string) string {
	key := expansion{template, d.IsCitus()}
	d.mu.RLock()
	sql, ok := d.expanded[key]
	d.mu.RUnlock()
	if ok {
		return sql
	}
	sql = template
	for previous := ""; sql != previous; {
		previous, sql = sql, innermostMacro.ReplaceAllStringFunc(sql, func(macro string) string { return d.expandMacro(macro, key.citus) })
	}
	if d.sqlite {
		sql = strings.ReplaceAll(sql, "$", "?")
	}
	sql = strings.ReplaceAll(sql, "@", d.prefix) // Last, because a schema's name may contain anything.
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expanded[key] = sql
	return sql
}

// expandMacro leaves an unknown macro unchanged, so that the database reports it.
func (d *Dialect) expandMacro(text string, citus bool) string {
	parts := innermostMacro.FindStringSubmatch(text)
	name, arg := parts[1], parts[2]
	m, known := macros[name]
	if replacement, ok := citusMacros[name]; ok && citus {
		m.postgres, known = replacement, true
	}
	switch {
	case name == "list":
		return d.expandList(arg)
	case !known:
		return text
	case d.sqlite:
		return strings.ReplaceAll(m.sqlite, "ARG", arg)
	}
	return strings.ReplaceAll(m.postgres, "ARG", arg)
}

func (d *Dialect) expandList(arg string) string {
	param, definitions, _ := strings.Cut(arg, " ")
	var columns string
	for i, definition := range strings.Split(definitions, ",") {
		name, typ, _ := strings.Cut(strings.TrimSpace(definition), " ")
		columns += fmt.Sprintf("cast(value ->> %d as %s) as %s, ", i, typ, name)
	}
	if d.sqlite {
		return "(select " + columns + "key + 1 as n from json_each(" + param + "))"
	}
	return "(select " + columns + "n from json_array_elements(" + param + "::text::json) with ordinality as e (value, n))"
}
