package inboxsql

import (
	"context"
	sqldriver "database/sql/driver"
	"io"
)

// rows wraps the rows of a handler's or the store's query. Drivers use the connection while rows are
// read, so each call takes the session's lock.
type rows struct {
	columnTypes
	link     *link
	raw      sqldriver.Rows
	query    string
	done     func() // ends the query's context
	names    []string
	joined   bool // they come from a JoinedDB, so bufferOpenRows may replace raw
	atEnd    bool // the driver has reported the end of the current result set
	buffered bool // raw is a *bufferedRows, so they no longer concern the connection or the run
	closed   bool
	empty    bool // closeEmptyRows has closed them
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
func (l *link) newRows(ctx context.Context, raw sqldriver.Rows, query string, done func()) sqldriver.Rows {
	r := &rows{link: l, raw: raw, query: query, done: done}
	r.columnTypes = r.describe
	l.track(r)
	r.joined = l.run != nil && isJoined(ctx)
	if r.joined {
		return r
	}
	return r.asDriverRows()
}

func (r *rows) closeLocked() error {
	if r.closed {
		return nil
	}
	r.closed = true
	err := r.raw.Close()
	r.done() // Only after Close: a driver may close the connection when the context is canceled.
	return err
}

// closeEmptyRows closes the rows of a handler's statement that has no result set, such as an UPDATE that was sent by
// Query. In a plain transaction they do not keep another statement from running. The caller holds the lock.
func (l *link) closeEmptyRows(ctx context.Context) error {
	if l.run == nil || !l.session.missesOpenRows() {
		return nil
	}
	for open := range l.run.open {
		r, ok := open.(*rows)
		if !ok || len(r.raw.Columns()) > 0 {
			continue
		}
		err := r.raw.Next(nil) // On PostgreSQL, a result without columns can have rows.
		if isEndOfRows(err) {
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
	if err := r.link.session.lock(ctx); err != nil {
		return err
	}
	defer r.link.session.unlock()
	if r.empty {
		return io.EOF
	}
	if r.closed {
		return errRunOver
	}
	err := call()
	r.atEnd = isEndOfRows(err)
	if r.atEnd || r.buffered {
		return err
	}
	return r.link.record(ctx, r.query, err)
}

// Next reads a row.
func (r *rows) Next(dest []sqldriver.Value) error {
	return r.step(func() error {
		err := r.raw.Next(dest)
		if r.joined { // Another goroutine can advance the driver's rows before this row is scanned.
			detach(dest)
		}
		return err
	})
}

// Close closes the rows. Its error counts as a failure of the query.
func (r *rows) Close() error {
	ctx := context.Background()
	if err := r.link.session.lock(ctx); err != nil {
		return err
	}
	defer r.link.session.unlock()
	if r.buffered {
		return r.raw.Close()
	}
	r.link.untrack(r)
	return r.link.record(ctx, r.query, r.closeLocked())
}

// inspect makes a call on the driver's rows that does not reach the database. It does nothing after
// Close, because the driver may have reused their memory.
func (r *rows) inspect(call func()) {
	if err := r.link.session.lock(context.Background()); err != nil {
		return
	}
	defer r.link.session.unlock()
	if !r.closed {
		call()
	}
}

// Columns returns the names of the columns.
func (r *rows) Columns() []string {
	r.inspect(func() {
		r.names = r.raw.Columns()
		if r.joined {
			r.names = detachNames(r.names)
		}
	})
	return r.names
}

// HasNextResultSet reports whether there is another result set.
func (r *rows) HasNextResultSet() (has bool) {
	r.inspect(func() {
		n, ok := r.raw.(sqldriver.RowsNextResultSet)
		has = ok && n.HasNextResultSet()
	})
	return has
}

// NextResultSet advances to the next result set.
func (r *rows) NextResultSet() error {
	return r.step(func() error {
		if n, ok := r.raw.(sqldriver.RowsNextResultSet); ok {
			return n.NextResultSet()
		}
		return io.EOF
	})
}

func (r *rows) describe(i int) columnType {
	c := unknownColumn
	r.inspect(func() { c = describeColumn(r.raw, i) })
	return c
}

// isEndOfRows is true only for io.EOF itself. A wrapped one is a lost connection.
func isEndOfRows(err error) bool {
	return err == io.EOF //nolint:errorlint // See above.
}
