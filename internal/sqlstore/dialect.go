package sqlstore

import (
	"context"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ackafter/ackafter/internal/driver"
)

// innermostMacro matches a macro whose argument contains no other macro.
var innermostMacro = regexp.MustCompile(`\{([a-z-]+)\s*([^{}]*)\}`)

// Dialect turns statement templates into the SQL of one database. It also remembers what it has detected about that
// database, such as whether it is Citus. It is safe for concurrent use.
//
// A template is SQL with a single @ before each table name, $1 and so on for arguments, and the macros in macros.go.
// The macro {list $1 id bigint, name text} is a subquery with the given columns. It reads its rows from the JSON that
// function [List] encodes, and numbers them from 1 in an additional column n.
type Dialect struct {
	*Syntax
	// Pipelined means that DB.Read sends all its queries in one round trip. Set it before the first use.
	Pipelined bool

	schema string
	prefix string

	citus    citusState
	unlogged atomic.Pointer[[]driver.Finding] // the unlogged tables that the last Store.CheckAccess found

	mu       sync.RWMutex
	expanded map[expansion]string
}

// expansion is the key of the cache of expanded templates.
type expansion struct {
	template string
	citus    bool
	byIndex  bool // see ExpandByIndex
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

// NewDialect returns a dialect that expands templates as s describes. Its table names have no schema.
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

// ExpandByIndex is like Expand, but leaves out the macro {replan}, which forces a new plan for each call. PostgreSQL
// may then cache the statement's plan. Use it only for a statement that runs with the planner settings of
// pgsql.ByIndex, which make that plan use indexes.
func (d *Dialect) ExpandByIndex(template string) string {
	return d.expand(expansion{template: template, citus: d.IsCitus(), byIndex: true})
}

// expand returns the cached SQL for key, or builds it. It expands the macros from the inside out until none is left.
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

// expandMacro returns the SQL for one macro. It leaves an unknown macro unchanged, so that the database reports a
// syntax error.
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

// expandList returns the SQL for a {list} macro. arg is its placeholder and its columns, as in "$1 id bigint, name
// text".
func (d *Dialect) expandList(arg string) string {
	param, definitions, _ := strings.Cut(arg, " ")
	var columns []ListColumn
	for definition := range strings.SplitSeq(definitions, ",") {
		name, typ, _ := strings.Cut(strings.TrimSpace(definition), " ")
		columns = append(columns, ListColumn{name, typ})
	}
	return d.List(param, columns)
}

// Syntax describes how the SQL of a database differs from PostgreSQL's, in which the templates are written.
type Syntax struct {
	// Name is the value of inboxsql.Config.Dialect.
	Name string
	// Macros overrides the definitions in macros.go. A statement that expands to nothing is not sent.
	Macros map[string]string
	// List expands {list}.
	List func(param string, columns []ListColumn) string
	// Respell, if set, rewrites the SQL after its macros have been expanded.
	Respell func(sql string) string
	// Bind, if set, converts expanded SQL and its arguments to the form that the database driver gets. It may change
	// args.
	Bind func(sql string, args []any) (string, []any)
	// Replace holds replacements for the named statements that macros alone cannot adapt.
	Replace map[Name]Replacement
	// FindInLanes, if set, replaces the recursive queries of due.go. It fills every field of its result except NoLane.
	FindInLanes func(ctx context.Context, run Runner, r *driver.LeaseRequest, q *DueQuery) (DueFound, error)

	// Embedded means that the database runs in this process. Such a database has the process's clock, one writer at a
	// time, and no connection to lose.
	Embedded bool
	// WritesInWith means that a WITH clause may contain a DELETE.
	WritesInWith bool
	// ConstantRanges means that a subquery can use an index range only if the range's bounds are constants, and not
	// columns of an outer row.
	ConstantRanges bool

	mayDistribute bool // Detect has to look for Citus
}

// ListColumn is a column of a {list}.
type ListColumn struct{ Name, Type string }

// Name identifies a statement that a Syntax may replace. The statement's template defines its arguments and its result.
type Name int

// The statements with a name.
const (
	ReadIdentity          Name = iota + 1 // reads the current role and search_path
	EstimateKeys                          // estimates the number of rows in a table
	MeasureKeys                           // reads the size of table inbox
	VisitScopes                           // searches each tenant and consumer for a key, see Visit
	ChangeRows                            // applies a Change
	InsertKey                             // claims a key
	CountParkedDuplicates                 // counts a duplicate in parked rows
	LeaseParked                           // leases parked rows for another attempt
	ReleaseParked                         // ends those leases
	WakeSuccessors                        // makes the rows due that follow discarded rows in their lanes
	EndCopies                             // records that copies of dead letters are published
	PostponeCopies                        // makes those copies due later
	MarkStart                             // adds a crash mark before a message runs
	SavePause                             // stores the pause of a consumer or a destination
	RegisterConsumer                      // stores a consumer's name and key definition
	CreatePurgeRow                        // inserts the row that holds the purge's progress
	SaveKeyReplays                        // counts the duplicates of handled keys
	LeaseBuckets                          // leases parts of an outbox destination for a relay
	LockScheduled                         // locks the scheduled messages that are due
	SetTimer                              // adds or replaces a timer; Statement.Change holds the UPDATE for one that exists
	CancelTimer                           // deletes a timer that is not due; it is a Change
	SetPlanner                            // changes planner settings; DB.Read runs the next queries in the same transaction
)

// Replacement does the work of st with other statements. st.Name is cleared, so passing st to run does not call the
// Replacement again.
type Replacement func(ctx context.Context, run Runner, st Statement) error

// Instead returns the Replacement that sends another template with the same arguments. With an empty template, nothing
// is sent and no row is read.
func Instead(template string) Replacement {
	return func(ctx context.Context, run Runner, st Statement) error {
		st.SQL = template
		return run(ctx, st)
	}
}
