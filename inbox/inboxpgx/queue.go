package inboxpgx

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// This file decides which writes of a handler are held back, and sends them ahead of its next statement. commit.go sends the
// rest. The type handlerTx is declared in handlertx.go.

// Queue is tx.Exec for a write whose result the handler does not need. It can hold the write back, and send it with the
// handler's next statement or with COMMIT, which saves a round trip. Later statements see the write, all statements keep their
// order, and a run that is rolled back never sends it.
//
// Queue checks and encodes the arguments as Exec does, and returns those errors. The caller may change the arguments afterwards.
// If the server rejects the write later, the run fails as if the handler had returned that error, whatever it does return.
// So use Exec if the handler must inspect the error, or must know that the write has succeeded before it calls another service.
//
// Only an INSERT, UPDATE, DELETE or MERGE with arguments is held back, and only after it has once run on the connection. Anything
// else runs at once, after the writes that are already queued. So does every write:
//
//   - in a batch, a pipeline, a repair, a key change, the middleware's mode Leased, or a transaction of your own;
//   - after a savepoint, a nested transaction or Conn, or through a wrapper of tx;
//   - at REPEATABLE READ and SERIALIZABLE, or on Citus;
//   - if pgx does not have its default query mode, or has a tracer that is no pgx.BatchTracer;
//   - if the handler has more than a minute left, or if ctx has an earlier deadline than the handler's context.
//
// Add of the outbox and of jobs follows the same rules. It also runs at once after a SET or set_config of the role or search_path.
//
// Nothing cancels the round trip of a COMMIT, so the server limits the writes in it to the handler's remaining time, or to a second
// if less is left. A tracer sees a queued write in a pgx.Batch, with the statement that follows it. Like tx, Queue must not be used
// concurrently.
func Queue(ctx context.Context, tx pgx.Tx, sql string, args ...any) error {
	switch tx := tx.(type) {
	case nil:
		return errors.New("inboxpgx: queue: tx must not be nil")
	case *handlerTx:
		return tx.queueOrExec(ctx, sql, args)
	default:
		_, err := tx.Exec(ctx, sql, args...)
		return err
	}
}

// maxQueueTime is the longest time that a handler may have left when it queues a write. A stop or a rebalance cannot interrupt a
// write that goes with COMMIT, and may have to wait that long.
const maxQueueTime = time.Minute

var _ driver.WriteQueue = (*handlerTx)(nil)

// QueueUntil implements driver.WriteQueue.
func (r *handlerTx) QueueUntil(deadline time.Time) {
	if s := r.batch.store; s.cachesStatements && !s.sql.HasCitus() && !tracerMissesBatches(r.conn) {
		r.queue.deadline = deadline
	}
}

// tracerKey is the key in a connection's CustomData under which tracerMissesBatches keeps its result, because Config makes a deep copy.
const tracerKey = "ackafter inboxpgx tracer"

// tracerMissesBatches reports whether conn has a tracer that would see neither a queued write nor the statement that carries it.
func tracerMissesBatches(conn *pgx.Conn) bool {
	data := conn.PgConn().CustomData()
	misses, isKnown := data[tracerKey].(bool)
	if !isKnown {
		tracer := conn.Config().Tracer
		_, tracesBatches := tracer.(pgx.BatchTracer)
		misses = tracer != nil && !tracesBatches
		data[tracerKey] = misses
	}
	return misses
}

// HasQueued implements driver.WriteQueue.
func (r *handlerTx) HasQueued() bool { return len(r.queue.writes) > 0 }

// mayQueue reports whether a write under ctx may be held back. The caller holds r.mu.
//
// A failed write must fail the whole run, so no savepoint may exist to which the handler could roll back. The store sets its own
// before any of the handler's, and before it hands out the connection.
func (r *handlerTx) mayQueue(ctx context.Context) bool {
	q := &r.queue
	isOutsideSavepoints := r.savepoint.optional && r.savepoint.state == absent && !r.usedConn.Load()
	isHealthy := q.failure == nil && !r.conn.IsClosed() && r.conn.PgConn().TxStatus() == 'T' && !r.deallocates.Load()
	deadline, hasDeadline := ctx.Deadline()
	hasOwnLimit := ctx.Err() != nil || hasDeadline && deadline.Before(q.deadline)
	return !q.deadline.IsZero() && time.Until(q.deadline) <= maxQueueTime && isOutsideSavepoints && isHealthy && !hasOwnLimit && !q.isFull()
}

func (r *handlerTx) queueOrExec(ctx context.Context, sql string, args []any) error {
	sql, args, err := r.rewrite(ctx, sql, args)
	if err == nil {
		err = r.allow(sql)
	}
	if err != nil {
		return err
	}
	if isQueued, err := r.tryQueue(ctx, sql, args); isQueued || err != nil {
		return err
	}
	_, err = r.exec(ctx, sql, args...)
	return err
}

// tryQueue holds a handler's statement back if it may.
func (r *handlerTx) tryQueue(ctx context.Context, sql string, args []any) (isQueued bool, err error) {
	if err := r.enterToSend(); err != nil {
		return false, err
	}
	defer r.mu.Unlock()
	if !r.mayQueue(ctx) {
		return false, nil
	}
	write, err := r.bind(ctx, sql, args)
	switch {
	case err != nil:
		return false, r.note(sql, err)
	case write == nil || !write.mayWait:
		return false, nil
	}
	r.queue.add(write.statement)
	return true, nil
}

// addOutbox implements Store.AddOutbox in a handler's transaction. It holds the inserts back if they have run on the connection
// before. The first time they run at once, so that pgx prepares them under the session's search_path.
//
// pgx may since have evicted them from its cache, and would then prepare them under the handler's role and search_path. So they also
// run at once if the handler is seen to change those.
func (r *handlerTx) addOutbox(ctx context.Context, s *Store, rows []driver.OutboxRecord) error {
	inserts := sqlstore.OutboxInserts(rows)
	for i := range inserts {
		inserts[i].SQL = s.sql.Expand(inserts[i].SQL)
	}
	if err := r.enterToSend(); err != nil {
		return err
	}
	prepared := descriptionsOf(r.conn)
	hasNew := slices.ContainsFunc(inserts, func(st sqlstore.Statement) bool { return prepared[st.SQL] == nil })
	mayWait := r.mayQueue(ctx) && !hasNew && !r.movesPath.Load()
	r.mu.Unlock()
	if mayWait {
		return r.queueAsSession(inserts)
	}
	if err := sqlstore.AddOutbox(ctx, s.sql, s.runner(r), rows); err != nil {
		return err
	}
	if err := r.enter(); err != nil {
		return err
	}
	defer r.mu.Unlock()
	for _, st := range inserts {
		descriptionsOf(r.conn).add(st.SQL, new(description))
	}
	return nil
}

// mayMovePath reports whether a statement that changes settings may change how the server finds a table. It errs towards true.
func mayMovePath(sql string) bool {
	sql = strings.ToLower(sql)
	hasUnseenName := strings.Count(sql, "set_config") > strings.Count(sql, "set_config('")
	return hasUnseenName || slices.ContainsFunc([]string{"search_path", "schema", "role", "authorization", "reset"}, func(word string) bool {
		return strings.Contains(sql, word)
	})
}

// queueAsSession holds back inserts into the outbox, which run under the session's role and search_path.
func (r *handlerTx) queueAsSession(statements []sqlstore.Statement) error {
	for _, st := range statements {
		if err := r.callHook(st.SQL); err != nil {
			return err
		}
	}
	if err := r.enterToSend(); err != nil {
		return err
	}
	defer r.mu.Unlock()
	q := &r.queue
	if last := len(q.writes) - 1; last >= 0 && q.writes[last].sql == pgsql.EndAsSession {
		q.writes = q.writes[:last]
	} else {
		q.add(statement{sql: pgsql.BeginAsSession, isOfOutbox: true})
	}
	for _, st := range statements {
		for i, arg := range st.Args {
			if b, isBytes := arg.([]byte); isBytes { // The caller may reuse the key and the body of its message.
				st.Args[i] = bytes.Clone(b)
			}
		}
		q.add(statement{sql: st.SQL, args: st.Args, isOfOutbox: true})
	}
	q.add(statement{sql: pgsql.EndAsSession, isOfOutbox: true})
	return nil
}

// before sends what must precede the handler's statements sql: the queued writes, and the run's savepoint if they need one. The
// caller holds r.mu.
func (r *handlerTx) before(ctx context.Context, sql ...string) error {
	if _, err := r.sendQueued(ctx, nil); err != nil {
		return err
	}
	return r.savepoint.ensureFor(ctx, sql...)
}

// sendQueued sends the queued writes, if there are any. If next is not nil, it follows them in the same round trip, and the
// caller must read and close the results. The caller holds r.mu.
func (r *handlerTx) sendQueued(ctx context.Context, next *statement) (pgx.BatchResults, error) {
	switch {
	case r.queue.failure != nil:
		return nil, r.queue.hiddenFailure()
	case len(r.queue.writes) == 0:
		return nil, nil
	case ctx.Err() != nil: // The writes stay queued, because the handler may go on under another context.
		return nil, fmt.Errorf("inboxpgx: %w", ctx.Err())
	}
	r.used = true
	q := &roundTrip{}
	r.queue.queueIn(q)
	if next != nil {
		q.Queue(next.sql, next.args...)
	}
	results := q.send(ctx, r.conn)
	r.queue.read(results)
	r.queue.clear()
	if results.err == nil && next != nil {
		return results.results, nil
	}
	err := results.close()
	switch {
	case r.queue.failure != nil:
		return nil, r.queue.hiddenFailure()
	case err != nil && r.refused == nil: // The writes may not have run, so the run must fail even if the handler ignores the error.
		r.refused = &driver.StatementError{SQL: "(the queued writes)", Err: err}
	}
	return nil, err
}
