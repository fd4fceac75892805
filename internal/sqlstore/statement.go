package sqlstore

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan} only guides the planner.

// Statement is one SQL statement and the destination of its result.
type Statement struct {
	// SQL is a template for Dialect.Expand.
	SQL string
	// Name, if set, lets a Syntax replace the statement.
	Name Name
	// Change holds the clauses of a statement that is named ChangeRows, SetTimer or CancelTimer, from which a Replacement builds
	// other SQL.
	Change *Change
	// Visit holds the parameters of a statement that is named VisitScopes, for the same purpose.
	Visit *Visit
	// Args are the values of $1, $2 and so on. A nil pointer or a nil []byte is NULL.
	Args []any
	// Read, if set, consumes the rows. A retry calls it again. The caller of Read closes the
	// rows and checks their error.
	Read func(rows Rows) error
	// Affected, if set, receives the number of changed rows. Do not set it together with Read.
	Affected *int
}

// Rows is the part of pgx.Rows and *sql.Rows that reads a result.
type Rows interface {
	Next() bool
	Scan(dest ...any) error
}

// Runner runs statements in order and stops at the first error.
type Runner func(ctx context.Context, statements ...Statement) error

func statement(sql string, args ...any) Statement { return Statement{SQL: sql, Args: args} }

// named returns st with a Name.
func (st Statement) named(name Name) Statement {
	st.Name = name
	return st
}

// Each returns st with a function to call for each row.
func (st Statement) Each(scan func(Rows) error) Statement {
	st.Read = func(rows Rows) error {
		for rows.Next() {
			if err := scan(rows); err != nil {
				return err
			}
		}
		return nil
	}
	return st
}

// Count returns st with n as the destination for the number of changed rows.
func (st Statement) Count(n *int) Statement {
	st.Affected = n
	return st
}

// Scan returns st with destinations for its first row. Without a row they stay unchanged.
func (st Statement) Scan(dest ...any) Statement { return st.ScanIfAny(new(bool), dest...) }

// ScanIfAny is Scan, and also reports whether there was a row.
func (st Statement) ScanIfAny(found *bool, dest ...any) Statement {
	st.Read = func(rows Rows) error {
		*found = rows.Next()
		if !*found {
			return nil
		}
		return rows.Scan(dest...)
	}
	return st
}

// collect returns st with all as the destination for its rows. dest returns the arguments of Scan
// for one element.
func collect[T any](st Statement, all *[]T, dest func(*T) []any) Statement {
	st.Read = func(rows Rows) error {
		*all = nil
		for rows.Next() {
			var v T
			if err := rows.Scan(dest(&v)...); err != nil {
				return err
			}
			*all = append(*all, v)
		}
		return nil
	}
	return st
}

// Query runs st and returns its rows; nil if there are none.
func Query[T any](ctx context.Context, run Runner, st Statement, dest func(*T) []any) (all []T, err error) {
	err = run(ctx, collect(st, &all, dest))
	return all, err
}

// List encodes items as the argument of a {list} macro. columns returns the values of one row, which may be strings,
// integers and nil pointers. The encoding is JSON, because only some drivers support array types.
func List[T any](items []T, columns func(T) []any) string {
	rows := make([][]any, len(items))
	for i, item := range items {
		rows[i] = columns(item)
	}
	return jsonText(rows)
}

// IDList encodes the argument of an {in-ids} macro.
func IDList(ids []int64) string { return List(ids, func(id int64) []any { return []any{id} }) }

// TextList encodes the argument of an {in-texts} macro.
func TextList(texts []string) string { return List(texts, func(s string) []any { return []any{s} }) }

// Change is an UPDATE or a DELETE of the rows that a query selects. It keeps the clauses separate, because some
// databases have to run the query first and the write afterwards. That is so if a database lacks RETURNING, or if its
// writes lock every row that they read.
type Change struct {
	// Table is the table's name without @, and As is its alias. Hint is an index hint, which follows the alias in the
	// query.
	Table, As, Hint string
	// Where selects the rows. Order holds ORDER BY and LIMIT, and requires Lock to be set.
	Where, Order string
	// Lock names the macro with which the query locks the rows. If it is empty, there is no separate query, and the
	// write locks the rows itself.
	Lock string
	// Route repeats the part of Where that the write has to check again on Citus, where {lock-across} takes no lock.
	Route string
	// Set has the assignments. Without any, the rows are deleted.
	Set string
	// Returning lists columns without the alias.
	Returning string
	// InChunks allows several calls of Statement.Read, each with some of the returned rows.
	InChunks bool
}

// ofKey lists the columns that identify a message's key.
const ofKey = "tenant, consumer, message_key"

// primaryKeys has the tables whose key is not the column id.
var primaryKeys = map[string]string{
	"inbox": ofKey, "inbox_replays": ofKey, "inbox_steps": ofKey + ", step", "inbox_starts": ofKey + ", fingerprint",
	"inbox_outbox": "tenant, id", "inbox_scheduled": "tenant, id", "inbox_pauses": "worker, consumer, destination",
	"inbox_horizons": "consumer, source", "inbox_rereads": "consumer, source, id", "inbox_runs": "consumer, run_id",
	"inbox_called_keys": "consumer, key_hash", "inbox_repair_keys": ofKey, "inbox_consumers": "consumer",
}

// Key lists the columns that identify a row.
func (c Change) Key() string { return cmp.Or(primaryKeys[c.Table], "id") }

// Target returns the table with its alias.
func (c Change) Target() string { return `@` + c.Table + ` as ` + c.As }

// Rows returns the clauses of the query from FROM on, without the lock.
func (c Change) Rows() string {
	return `from ` + c.Target() + ` ` + c.Hint + ` where ` + c.Where + ` ` + c.Order
}

// Write returns the UPDATE or DELETE of the rows that meet a condition. hint is an index hint, and may be empty.
func (c Change) Write(hint, where string) string {
	sql := `delete from ` + c.Target() + ` ` + hint
	if c.Set != "" {
		sql = `update ` + c.Target() + ` ` + hint + ` set ` + c.Set
	}
	sql += ` where ` + where
	if c.Returning != "" {
		sql += "\nreturning " + c.Returning
	}
	return sql
}

// With returns the Statement that applies c with these arguments. Without Lock, it is a plain UPDATE or DELETE.
// Otherwise a subquery selects and locks the rows, and the write finds them by their primary key.
func (c Change) With(args ...any) Statement {
	st := Statement{Name: ChangeRows, Change: &c, Args: args}
	switch locked := `select ` + c.Key() + ` ` + c.Rows() + ` {` + c.Lock + ` ` + c.As + `}`; {
	case c.Lock == "":
		st.SQL = c.Write(c.Hint, c.Where)
	case c.Key() == "id":
		st.SQL = c.Write("", `id {in `+locked+`}`)
	default:
		st.SQL = `with l as materialized (` + locked + ")\n" + c.Write("", `(`+c.Key()+`) in (select * from l) {route `+cmp.Or(c.Route, "true")+`}`)
	}
	return st
}

// ChangeParked returns the Change of the parked rows p whose ids are in the IDList $1 and that meet the condition
// where. If set is empty, the Change deletes the rows. It locks them in the order of their ids.
func ChangeParked(where, set string) Change {
	return Change{Table: "inbox_parked", As: "p", Where: `p.id {in-ids $1} {replan} and ` + where, Order: `order by p.id`, Lock: "lock", Set: set}
}

// condition builds a WHERE clause from the fields that are set in an operator's filter. Leaving out the other fields
// lets the planner use an index.
type condition struct {
	sql  string
	args []any
}

func newCondition() *condition { return &condition{sql: "true"} }

func (c *condition) and(sql string) { c.sql += " and " + sql }

// arg adds an argument and returns its placeholder.
func (c *condition) arg(v any) string {
	c.args = append(c.args, v)
	return "$" + strconv.Itoa(len(c.args))
}

// equal compares a text column with value. An empty value matches every row, and a value that cannot be stored matches
// none.
func (c *condition) equal(name, value string) {
	switch {
	case !Storable(value):
		c.and("false")
	case value != "":
		c.and(name + " = " + c.arg(value))
	}
}

// messageKey compares a column with a message key. The key may be its full text, or the shortened form in which a long
// key is stored. An empty key matches every row.
func (c *condition) messageKey(name, key string) {
	switch {
	case !Storable(key):
		c.and("false")
	case key != "":
		first, second := keyForms(key)
		c.and(name + " in (" + c.arg(first) + ", " + c.arg(second) + ")")
	}
}

// messageKeys is like messageKey. With prefix it also matches the keys that have further parts, as "A1|paid" has after
// "A1".
func (c *condition) messageKeys(name, key string, prefix bool) {
	if !prefix || key == "" || !Storable(key) {
		c.messageKey(name, key)
		return
	}
	key = strings.TrimSuffix(key, "|")
	// "}" follows the separator "|" in ASCII, so the range has all keys with further parts.
	c.and("(" + name + " = " + c.arg(key) + " or " + name + " >= " + c.arg(key+"|") + " and " + name + " < " + c.arg(key+"}") + ")")
}

// keyRange matches the message keys in the range [from, to). An empty to is no limit.
func (c *condition) keyRange(from, to string) {
	c.and("message_key >= " + c.arg(from))
	if to != "" {
		c.and("message_key < " + c.arg(to))
	}
}

// nested returns the SQL of the condition that build makes, and adds its arguments to those of c.
func (c *condition) nested(build func(*condition)) string {
	inner := &condition{sql: "true", args: c.args}
	build(inner)
	c.args = inner.args
	return inner.sql
}

func (c *condition) clone() *condition { return &condition{sql: c.sql, args: slices.Clone(c.args)} }

// between matches a time in the interval [since, before). A zero time is no limit.
func (c *condition) between(name string, since, before time.Time) {
	if !since.IsZero() {
		c.and(name + " >= {time " + c.arg(Micros(since)) + "}")
	}
	if !before.IsZero() {
		c.and(name + " < {time " + c.arg(Micros(before)) + "}")
	}
}

// ActionCondition returns the condition on inbox_actions for the fields of operations.ActionFilter. That table is the
// audit log of operators' actions. The condition leaves out expired rows. A positive belowID selects only lower ids.
func ActionCondition(k driver.Key, destination string, since, before time.Time, belowID int64) (sql string, args []any) {
	c := newCondition()
	c.and("expires_at > {now-ceiling}")
	c.equal("tenant", k.Tenant)
	c.equal("consumer", k.Consumer)
	c.messageKey("message_key", k.MessageKey)
	c.equal("destination", destination)
	c.between("acted_at", since, before)
	if belowID > 0 {
		c.and("id < " + c.arg(belowID))
	}
	return c.sql, c.args
}
