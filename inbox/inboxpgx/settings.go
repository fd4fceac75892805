package inboxpgx

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// preparedKey is a key in a connection's CustomData. Its value is the set of statements that
// pgx has prepared there for send.
const preparedKey = "ackafter inboxpgx prepared"

// send sends statements of the inbox after a handler has run. The caller ends with
// closeReader.
//
// pgx prepares the new statements of a batch before it runs the first one, so
// pgsql.UseSession inside the batch comes too late for them. The first time, send
// therefore switches settings in a round trip of its own.
func (b *batch) send(ctx context.Context, q *roundTrip) *reader {
	data := b.conn.PgConn().CustomData()
	prepared, _ := data[preparedKey].(map[string]bool)
	if prepared == nil {
		prepared = map[string]bool{}
		data[preparedKey] = prepared
	}
	isNew := b.store.describes
	for _, query := range q.QueuedQueries {
		isNew = isNew || !prepared[query.SQL]
		prepared[query.SQL] = true
	}
	if !isNew {
		return q.send(ctx, b.conn)
	}
	if err := b.store.execUnprepared(ctx, b.conn, pgsql.UseSessionByIndex); err != nil {
		if sqlstate.Is(err, pgsql.StateReplaced) {
			err = fmt.Errorf("%w: %w", driver.ErrTxEnded, err)
		}
		return &reader{results: pgx.FailedBatchResults(&q.Batch, &unsentError{err})}
	}
	q.insert(0, sqlUseHandler)
	r := q.send(ctx, b.conn)
	r.exec()
	return r
}

// forgetPrepared clears the set under preparedKey. Call it after a failed round trip,
// because pgx then prepares its statements again.
func forgetPrepared(conn *pgx.Conn) { delete(conn.PgConn().CustomData(), preparedKey) }

// closeReader closes the reader of send.
func (b *batch) closeReader(r *reader) error {
	err := r.close()
	if err != nil {
		forgetPrepared(b.conn)
	}
	return wrapIfConnLost(b.conn, err)
}

// unsentError is why send did not send its statements.
type unsentError struct{ error }

func (e *unsentError) Unwrap() error { return e.error }
