package inboxpgx

import (
	"cmp"
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// roundTrip collects statements that are sent together. It is a pgx.Batch with inline storage, so that the statements
// of a single message and their reader need only one allocation.
type roundTrip struct {
	pgx.Batch
	// ofHandler counts the first statements, which run under the handler's settings and which pgx has prepared under those.
	ofHandler int

	reader   reader
	queries  [5]pgx.QueuedQuery
	pointers [5]*pgx.QueuedQuery
}

// Queue adds a statement. The first five use the inline storage.
func (q *roundTrip) Queue(sql string, args ...any) {
	n := q.Len()
	if n >= len(q.queries) {
		q.Batch.Queue(sql, args...)
		return
	}
	q.queries[n] = pgx.QueuedQuery{SQL: sql, Arguments: args}
	q.QueuedQueries = append(q.pointers[:n], &q.queries[n])
}

func (q *roundTrip) queueTexts(all []string) {
	for _, sql := range all {
		q.Queue(sql)
	}
}

// insert adds a statement before the one at index i.
func (q *roundTrip) insert(i int, sql string) {
	q.Queue(sql)
	last := q.Len() - 1
	q.QueuedQueries = slices.Insert(q.QueuedQueries[:last], i, q.QueuedQueries[last])
}

// send sends the statements, and returns the reader of their results. The caller must close or skip it.
func (q *roundTrip) send(ctx context.Context, conn *pgx.Conn) *reader {
	q.reader.results = conn.SendBatch(ctx, &q.Batch)
	return &q.reader
}

// reader reads the results of one round trip in order. It keeps the first error, and skips all later
// results.
type reader struct {
	results pgx.BatchResults
	err     error
}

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

// rows reads a result with any number of rows. It scans each row into dest, and then calls the function each.
func (r *reader) rows(each func(), dest ...any) {
	r.query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, dest, func() error { each(); return nil })
		return err
	})
}

// query passes the rows of a result to read, and closes them.
func (r *reader) query(read func(pgx.Rows) error) {
	if r.err != nil {
		return
	}
	rows, err := r.results.Query()
	if err == nil {
		err = read(rows)
	}
	rows.Close()
	r.err = cmp.Or(err, rows.Err())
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
