package sqlstore

import (
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
)

// innermostMacro matches a macro whose argument contains no other.
var innermostMacro = regexp.MustCompile(`\{([a-z-]+)\s*([^{}]*)\}`)

// Dialect turns templates into the SQL of one database. It is safe for concurrent use.
//
// A template has a single @ before each table name, $1 for an argument, and the macros in macros.go. The
// macro {list $1 id bigint, name text} is a subquery over the JSON that function List encodes.
// Its additional column n numbers the rows from 1.
type Dialect struct {
	*Syntax
	// Pipelined means that DB.Read sends all its queries in one round trip. Set it before the first use.
	Pipelined bool

	schema string
	prefix string

	detected, citus, extension atomic.Bool            // see Detect
	apart                      atomic.Pointer[string] // likewise: a table that Citus has distributed, unlike the inbox
	advanced                   sync.Map               // by table: the {server-start} for which skipUsedIDs has run

	mu       sync.RWMutex
	expanded map[expansion]string
}

type expansion struct {
	template string
	citus    bool
	byIndex  bool
}

// Postgres returns the dialect for tables in schema. With an empty schema, search_path finds them.
func Postgres(schema string) *Dialect {
	d := NewDialect(&postgresSyntax)
	d.schema = schema
	if schema != "" {
		d.prefix = `"` + strings.ReplaceAll(schema, `"`, `""`) + `".`
	}
	return d
}

// NewDialect returns the dialect with a syntax.
func NewDialect(s *Syntax) *Dialect { return &Dialect{Syntax: s, expanded: map[expansion]string{}} }

func (d *Dialect) isPostgres() bool { return d.Name == postgresSyntax.Name }

// Schema returns the name of the schema, or "".
func (d *Dialect) Schema() string { return d.schema }

// Prefix returns the quoted schema and a dot, or "".
func (d *Dialect) Prefix() string { return d.prefix }

// Expand returns the SQL for a template. It caches the result, so templates must not contain values.
func (d *Dialect) Expand(template string) string {
	return d.expand(expansion{template: template, citus: d.IsCitus()})
}

// ExpandByIndex is Expand for a statement that runs under pgsql.ByIndex, and so may keep its plan.
func (d *Dialect) ExpandByIndex(template string) string {
	return d.expand(expansion{template: template, citus: d.IsCitus(), byIndex: true})
}

func (d *Dialect) expand(key expansion) string {
	d.mu.RLock()
	sql, ok := d.expanded[key]
	d.mu.RUnlock()
	if ok {
		return sql
	}
	sql = key.template
	if key.byIndex {
		sql = strings.ReplaceAll(sql, "{replan}", "")
	}
	for previous := ""; sql != previous; {
		previous = sql
		sql = innermostMacro.ReplaceAllStringFunc(sql, func(macro string) string { return d.expandMacro(macro, key.citus) })
	}
	if d.Respell != nil {
		sql = d.Respell(sql)
	}
	sql = strings.NewReplacer("@@", "@@", "@", d.prefix).Replace(sql) // Last, because a schema's name may contain anything.
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expanded[key] = sql
	return sql
}

// expandMacro leaves an unknown macro unchanged, so that the database reports it.
func (d *Dialect) expandMacro(text string, citus bool) string {
	parts := innermostMacro.FindStringSubmatch(text)
	name := parts[1]
	arg := parts[2]
	if name == "list" {
		return d.expandList(arg)
	}
	own := d.Macros
	if citus {
		own = citusMacros
	}
	for _, table := range []map[string]string{own, macros} {
		if m, ok := table[name]; ok {
			return strings.ReplaceAll(m, "ARG", arg)
		}
	}
	return text
}

func (d *Dialect) expandList(arg string) string {
	param, definitions, _ := strings.Cut(arg, " ")
	var columns []ListColumn
	for definition := range strings.SplitSeq(definitions, ",") {
		name, typ, _ := strings.Cut(strings.TrimSpace(definition), " ")
		columns = append(columns, ListColumn{name, typ})
	}
	return d.List(param, columns)
}
