package inboxsql

import (
	"context"
	sqldriver "database/sql/driver"
	"io"
	"reflect"
)

// rows wraps the rows of a handler's or the store's query. Drivers use the connection while rows are
// read, so each call takes the session's lock.
type rows struct {
	l      *link
	raw    sqldriver.Rows
	query  string
	done   func() // ends the query's context
	names  []string
	closed bool
	empty  bool // closeEmptyRows has closed them
}

var (
	_ sqldriver.RowsNextResultSet              = (*rows)(nil)
	_ sqldriver.RowsColumnTypeScanType         = (*rows)(nil)
	_ sqldriver.RowsColumnTypeDatabaseTypeName = (*rows)(nil)
	_ sqldriver.RowsColumnTypeLength           = (*rows)(nil)
	_ sqldriver.RowsColumnTypeNullable         = (*rows)(nil)
	_ sqldriver.RowsColumnTypePrecisionScale   = (*rows)(nil)
)

// newRows wraps the driver's rows. The caller holds the lock.
func (l *link) newRows(raw sqldriver.Rows, query string, done func()) sqldriver.Rows {
	r := &rows{l: l, raw: raw, query: query, done: done}
	l.track(r)
	return r.asDriverRows()
}

func (r *rows) closeLocked() error {
	if r.closed {
		return nil
	}
	r.closed = true
	err := r.raw.Close()
	r.done() // Only after Close: a driver may close the connection when the context ends.
	return err
}

// closeEmptyRows closes the rows of a handler's statement that has no result set, such as an UPDATE that was sent by
// Query. In a plain transaction they do not keep another statement from running. The caller holds the lock.
func (l *link) closeEmptyRows(ctx context.Context) error {
	if l.run == nil || !l.s.missesOpenRows() {
		return nil
	}
	for open := range l.run.open {
		r, ok := open.(*rows)
		if !ok || len(r.raw.Columns()) > 0 {
			continue
		}
		err := r.raw.Next(nil) // On PostgreSQL, a result without columns can have rows.
		if err == io.EOF {     //nolint:errorlint // See step.
			r.empty = true
			l.untrack(r)
			err = r.closeLocked()
		}
		return l.record(ctx, r.query, err) // No other rows can be open.
	}
	return nil
}

// step makes a call that advances the driver's rows, and records its error.
func (r *rows) step(call func() error) error {
	ctx := context.Background() // The query's context interrupts the call.
	if err := r.l.s.lock(ctx); err != nil {
		return err
	}
	defer r.l.s.unlock()
	if r.empty {
		return io.EOF
	}
	if r.closed {
		return errRunOver
	}
	err := call()
	if err == io.EOF { //nolint:errorlint // The end of the rows is io.EOF itself; a wrapped one is a lost connection.
		return err
	}
	return r.l.record(ctx, r.query, err)
}

// Next reads a row.
func (r *rows) Next(dest []sqldriver.Value) error {
	return r.step(func() error { return r.raw.Next(dest) })
}

// Close closes the rows. Its error counts as a failure of the query.
func (r *rows) Close() error {
	ctx := context.Background()
	if err := r.l.s.lock(ctx); err != nil {
		return err
	}
	defer r.l.s.unlock()
	r.l.untrack(r)
	return r.l.record(ctx, r.query, r.closeLocked())
}

// inspect makes a call on the driver's rows that does not reach the database. It does nothing after
// Close, because the driver may have reused their memory.
func (r *rows) inspect(call func()) {
	if err := r.l.s.lock(context.Background()); err != nil {
		return
	}
	defer r.l.s.unlock()
	if !r.closed {
		call()
	}
}

// Columns returns the names of the columns.
func (r *rows) Columns() []string {
	r.inspect(func() { r.names = r.raw.Columns() })
	return r.names
}

// HasNextResultSet reports whether there is another result set.
func (r *rows) HasNextResultSet() (has bool) {
	if n, ok := r.raw.(sqldriver.RowsNextResultSet); ok {
		r.inspect(func() { has = n.HasNextResultSet() })
	}
	return has
}

// NextResultSet advances to the next result set.
func (r *rows) NextResultSet() error {
	n, ok := r.raw.(sqldriver.RowsNextResultSet)
	if !ok {
		return io.EOF
	}
	return r.step(n.NextResultSet)
}

// ColumnTypeScanType returns the driver's result, or else the type any.
func (r *rows) ColumnTypeScanType(i int) reflect.Type {
	t := reflect.TypeFor[any]()
	if c, ok := r.raw.(sqldriver.RowsColumnTypeScanType); ok {
		r.inspect(func() { t = c.ColumnTypeScanType(i) })
	}
	return t
}

// ColumnTypeDatabaseTypeName returns the driver's result, or else "".
func (r *rows) ColumnTypeDatabaseTypeName(i int) (name string) {
	if c, ok := r.raw.(sqldriver.RowsColumnTypeDatabaseTypeName); ok {
		r.inspect(func() { name = c.ColumnTypeDatabaseTypeName(i) })
	}
	return name
}

// ColumnTypeLength returns the driver's result, if it has one.
func (r *rows) ColumnTypeLength(i int) (length int64, known bool) {
	if c, ok := r.raw.(sqldriver.RowsColumnTypeLength); ok {
		r.inspect(func() { length, known = c.ColumnTypeLength(i) })
	}
	return length, known
}

// ColumnTypeNullable returns the driver's result, if it has one.
func (r *rows) ColumnTypeNullable(i int) (nullable, known bool) {
	if c, ok := r.raw.(sqldriver.RowsColumnTypeNullable); ok {
		r.inspect(func() { nullable, known = c.ColumnTypeNullable(i) })
	}
	return nullable, known
}

// ColumnTypePrecisionScale returns the driver's result, if it has one.
func (r *rows) ColumnTypePrecisionScale(i int) (precision, scale int64, known bool) {
	if c, ok := r.raw.(sqldriver.RowsColumnTypePrecisionScale); ok {
		r.inspect(func() { precision, scale, known = c.ColumnTypePrecisionScale(i) })
	}
	return precision, scale, known
}
