package sqlstore

import "context"

// Statement is one SQL statement and the destination of its result.
type Statement struct {
	// SQL is a template for Dialect.Expand.
	SQL string
	// Name, if set, lets a Syntax replace the statement.
	Name Name
	// Change has the parts of a statement that is named ChangeRows.
	Change *Change
	// Visit has the parts of a statement that is named VisitScopes.
	Visit *Visit
	// Args are the values of $1, $2 and so on. A nil pointer or a nil []byte is NULL.
	Args []any
	// Read, if set, consumes the rows. A retry calls it again. The caller of Read closes the
	// rows and checks their error.
	Read func(rows Rows) error
	// Affected, if set, receives the number of changed rows. It excludes Read.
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

// List encodes items as the argument of a {list} macro. columns returns the strings, integers and
// nil pointers of one row. JSON needs no array types, which only some drivers support.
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
