package inboxpgx

import (
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// reader reads the results of one round trip in order. It keeps the first error, and skips all later
// results.
type reader struct {
	results pgx.BatchResults
	err     error
}

func newReader(results pgx.BatchResults) *reader { return &reader{results: results} }

// exec reads a result and ignores its rows.
func (r *reader) exec() pgconn.CommandTag {
	if r.err != nil {
		return pgconn.CommandTag{}
	}
	tag, err := r.results.Exec()
	r.err = err
	return tag
}

// execs reads n results and returns the tag of the last.
func (r *reader) execs(n int) (tag pgconn.CommandTag) {
	for range n {
		tag = r.exec()
	}
	return tag
}

// row reads a result with one row.
func (r *reader) row(dest ...any) {
	if r.err == nil {
		r.err = r.results.QueryRow().Scan(dest...)
	}
}

// rows scans each row of a result into dest, and then calls each.
func (r *reader) rows(each func(), dest ...any) {
	if r.err != nil {
		return
	}
	rows, err := r.results.Query()
	if err != nil {
		r.err = err
		return
	}
	_, r.err = pgx.ForEachRow(rows, dest, func() error { each(); return nil })
}

// skip discards the remaining results.
func (r *reader) skip() { _ = r.results.Close() }

// close skips the rest and returns the first error. It may be called again.
func (r *reader) close() error {
	err := r.results.Close()
	if r.err == nil {
		r.err = err
	}
	return r.err
}
