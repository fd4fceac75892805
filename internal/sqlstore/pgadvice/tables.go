package pgadvice

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// manyDead is how many dead rows a table of any size may have.
const manyDead = 50_000

// tableFacts describes one table. Its Schema is empty if the table is missing.
type tableFacts struct {
	Name     string `json:"name"`
	Schema   string `json:"schema"`
	Hidden   string `json:"hidden"`   // other schemas of the search path that have such a table
	Lacks    string `json:"lacks"`    // missing privileges
	Usable   bool   `json:"usable"`   // the role may use its schema
	Logged   bool   `json:"logged"`   // its rows survive a crash
	Vacuumed bool   `json:"vacuumed"` // autovacuum is enabled
	Hides    bool   `json:"hides"`    // row-level security restricts the role
	Unique   string `json:"unique"`   // the columns of a missing unique index
	Dead     int64  `json:"dead"`
	Live     int64  `json:"live"`
}

// tablesHere selects the tables in schema $1, or in the search path if that is empty.
const tablesHere = `with here as materialized (
  select c.* from pg_class c where c.relkind in ('r', 'p') and c.relname like 'inbox%'
    and case $1::text when '' then pg_table_is_visible(c.oid)
    else c.relnamespace = (select n.oid from pg_namespace n where n.nspname = $1::text) end)`

// listedTables is tables.All as the rows t.
var listedTables = func() string {
	var rows []string
	for _, t := range tables.All {
		rows = append(rows, fmt.Sprintf("('%s', '%s', '%s')", t.Name, t.For(tables.Service|tables.Outbox), t.Key))
	}
	return "(values " + strings.Join(rows, ",\n    ") + ") as t(name, needs, keys)"
}()

// tablesFacts is the array of tableFacts. It needs tablesHere.
var tablesFacts = `(select json_agg(json_build_object('name', t.name, 'schema', coalesce(n.nspname, ''),
    'hidden', coalesce((select string_agg(o.nspname::text, ', ') from pg_class x join pg_namespace o on o.oid = x.relnamespace
      where x.relname = t.name and x.relkind in ('r', 'p') and o.nspname = any (current_schemas(false)) and x.oid <> c.oid), ''),
    'lacks', coalesce((select string_agg(p, ', ') from unnest(string_to_array(t.needs, ', ')) p where not has_table_privilege(c.oid, p)), ''),
    'usable', coalesce(has_schema_privilege(n.oid, 'usage'), true),
    'logged', coalesce(c.relpersistence = 'p', true),
    'vacuumed', coalesce((select option_value::boolean from pg_options_to_table(c.reloptions) where option_name = 'autovacuum_enabled'), true),
    'hides', coalesce(` + pgsql.PolicyRestricts + `, false),
    'unique', case when t.keys <> '' and c.oid is not null and not exists (select from pg_index i where i.indrelid = c.oid and i.indisunique
      and i.indisvalid and i.indimmediate and i.indpred is null and i.indexprs is null
      and (select string_agg(a.attname, ', ' order by a.attname collate "C") from pg_attribute a
        where a.attrelid = c.oid and a.attnum = any ((i.indkey::smallint[])[0:i.indnkeyatts - 1])) = t.keys) then t.keys else '' end,
    'dead', coalesce(u.n_dead_tup, 0), 'live', coalesce(u.n_live_tup, 0)) order by t.name)
  from ` + listedTables + `
  left join here c on c.relname = t.name
  left join pg_namespace n on n.oid = c.relnamespace
  left join pg_stat_all_tables u on u.relid = c.oid)`

// dropUnused removes the outbox's tables if the role has no privilege on them, because they then do not concern it.
func (f *facts) dropUnused() {
	f.Tables = slices.DeleteFunc(f.Tables, func(t tableFacts) bool {
		listed := tables.Named(t.Name)
		return listed.Readers == tables.Relay && t.Lacks == listed.For(tables.Outbox).String()
	})
}

func (f *facts) readable(table string) bool {
	for _, t := range f.Tables {
		if t.Name == table {
			return t.Schema != "" && t.Usable && t.Lacks == ""
		}
	}
	return false
}

func aboutTables(f *facts, store *Store) Findings {
	var l Findings
	schemas := map[string]bool{}
	for i := range f.Tables {
		if t := &f.Tables[i]; t.Schema != "" { // Store.Check reports a missing table.
			schemas[t.Schema] = true
			l = slices.Concat(l, aboutRowSecurity(t), aboutStorage(t, store))
		}
	}
	l.Add(len(schemas) > 1, driver.SeverityError, "tables_apart", "search_path", f.SearchPath,
		"The inbox's tables are found in several schemas: "+strings.Join(slices.Sorted(maps.Keys(schemas)), ", ")+".", "Set Config.Schema, and drop the tables that are not used.")
	const checks = 2 // A foreign key has one trigger for inserts and one for updates.
	hasGuardTable := slices.ContainsFunc(f.Tables, func(t tableFacts) bool { return t.Name == "inbox_guard" && t.Schema != "" })
	l.Add(hasGuardTable && f.GuardTriggers < checks, driver.SeverityWarning, "guard", "inbox_guard", "no enforced deferred foreign key",
		"The guard against a handler that commits by itself is off: what it wrote may stay without its key.",
		"Enable the table's triggers, or create the foreign key as the migrations do.")
	return l
}

// aboutRowSecurity reports a policy that keeps the role from a table's rows. Store.CheckAccess finds missing privileges.
func aboutRowSecurity(t *tableFacts) Findings {
	if !t.Hides {
		return nil
	}
	return Findings{health.RowSecurityFinding(t.Schema + "." + t.Name)}
}

// aboutStorage reports a table's definition and its dead rows.
func aboutStorage(t *tableFacts, store *Store) Findings {
	var l Findings
	impact := tables.Named(t.Name).Impact
	name := t.Schema + "." + t.Name
	severity := driver.SeverityError
	if impact != "" {
		severity = driver.SeverityWarning
	}
	l.Add(t.Unique != "", severity, "unique", name, "nothing keeps ("+t.Unique+") unique",
		"Nothing keeps keys unique. "+cmp.Or(impact, "Either duplicates run, or every claim fails.")+" A restored dump may lack its indexes.",
		"Remove duplicate rows, then create the primary key or constraint as the migrations do.")
	l.Add(!t.Logged, severity, "unlogged", name, "unlogged",
		"A crash of the server empties the table, and standbys do not have it. "+cmp.Or(impact, "Its keys and messages are gone then."),
		"alter table "+name+" set logged.")
	l.Add(!t.Vacuumed, driver.SeverityWarning, "autovacuum", name, "autovacuum_enabled=false",
		"Nothing vacuums the table: it grows and gets slower.", "alter table "+name+" reset (autovacuum_enabled).")
	l.Add(t.Dead > manyDead && t.Dead > t.Live/2, driver.SeverityInfo, "dead_rows", name, strconv.FormatInt(t.Dead, 10),
		"Many dead rows wait for a vacuum. A long or prepared transaction, a standby's feedback or a replication slot may hold it back.",
		"vacuum "+name+". If the rows stay, see "+health.VacuumSection+".")
	l.Add(store.Schema == "" && t.Hidden != "", driver.SeverityWarning, "search_path", name, "another one in "+t.Hidden,
		"The search path finds this table first and hides another one. With another path, keys that were handled count as new.",
		"Set Config.Schema, or drop the one that is not used.")
	return l
}
