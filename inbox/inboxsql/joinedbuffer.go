package inboxsql

import (
	"bytes"
	"cmp"
	"context"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"io"
	"strings"
)

const (
	maxBufferedMiB = 32 // for one query
	// valueOverhead is about what a value and its share of the row take besides its bytes.
	valueOverhead = 48
)

var errTooManyRows = fmt.Errorf("inboxsql: a statement needs the handler's connection, but an open query has over %d MiB of unread rows: "+
	"read in pages, or close the rows first", maxBufferedMiB)

// bufferOpenRows frees the connection by reading the open rows of a JoinedDB into memory. On a pool they would
// have a connection of their own. The caller holds the lock.
func (l *link) bufferOpenRows(ctx context.Context) {
	if l.run == nil {
		return
	}
	for open := range l.run.open {
		r, ok := open.(*rows)
		if !ok || !r.joined {
			continue
		}
		buffered := bufferRows(r.raw, r.atEnd)
		if errors.Is(buffered.err, errTooManyRows) {
			_ = l.run.refuse(buffered.err) // The next statement returns it.
		}
		l.untrack(r)
		buffered.err = l.record(ctx, r.query, cmp.Or(buffered.err, r.raw.Close()))
		r.done()
		r.raw = buffered
		r.buffered = true
	}
}

// bufferedRows holds the unread part of a query's results.
type bufferedRows struct {
	columnTypes
	sets  []*resultSet // The first is the current one.
	bytes int
	err   error // follows the last row
}

type resultSet struct {
	names []string
	types []columnType
	rows  [][]sqldriver.Value
}

// bufferRows does not touch a result set that is atEnd, because drivers differ in what they do then.
func bufferRows(raw sqldriver.Rows, atEnd bool) *bufferedRows {
	b := new(bufferedRows)
	b.columnTypes = func(i int) columnType {
		if i >= len(b.sets[0].types) {
			return unknownColumn
		}
		return b.sets[0].types[i]
	}
	further, _ := raw.(sqldriver.RowsNextResultSet)
	if atEnd {
		b.sets = []*resultSet{{}}
		b.err = io.EOF
	} else {
		b.err = b.readSet(raw)
	}
	for isEndOfRows(b.err) && further != nil && further.HasNextResultSet() {
		if b.err = further.NextResultSet(); b.err != nil {
			break
		}
		b.err = b.readSet(raw)
	}
	if isEndOfRows(b.err) {
		b.err = nil
	}
	return b
}

// readSet returns io.EOF if it has read all rows.
func (b *bufferedRows) readSet(raw sqldriver.Rows) error {
	set := &resultSet{names: detachNames(raw.Columns())}
	b.sets = append(b.sets, set)
	for i := range set.names {
		set.types = append(set.types, describeColumn(raw, i))
	}
	for b.bytes <= maxBufferedMiB<<20 {
		row := make([]sqldriver.Value, len(set.names))
		if err := raw.Next(row); err != nil {
			return err
		}
		b.bytes += detach(row)
		set.rows = append(set.rows, row)
	}
	return errTooManyRows
}

// detach copies the values that point into the driver's buffer, and returns the size of the row.
func detach(row []sqldriver.Value) (size int) {
	for i, value := range row {
		switch v := value.(type) {
		case []byte:
			row[i] = bytes.Clone(v)
			size += len(v)
		case string:
			size += len(v)
		}
	}
	return size + max(len(row), 1)*valueOverhead
}

// detachNames copies the names of columns, whose memory pgdriver reuses when it closes the rows.
func detachNames(names []string) []string {
	copies := make([]string, len(names))
	for i, name := range names {
		copies[i] = strings.Clone(name)
	}
	return copies
}

func (b *bufferedRows) Columns() []string { return b.sets[0].names }

func (b *bufferedRows) Close() error { return b.err }

func (b *bufferedRows) Next(dest []sqldriver.Value) error {
	set := b.sets[0]
	if len(set.rows) == 0 {
		return cmp.Or(b.err, io.EOF)
	}
	copy(dest, set.rows[0])
	set.rows = set.rows[1:]
	return nil
}

func (b *bufferedRows) HasNextResultSet() bool { return len(b.sets) > 1 }

func (b *bufferedRows) NextResultSet() error {
	if !b.HasNextResultSet() {
		return io.EOF
	}
	b.sets = b.sets[1:]
	return nil
}
