package inboxpgx

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

// handlerTx is the pgx.Tx that a handler receives for one run, that is, one call. It does not let the handler end the
// transaction, and rejects all calls after the run.
type handlerTx struct {
	batch *batch
	conn  *pgx.Conn
	ctx   context.Context // the context of Start, for methods that take none
	whole pgsql.LockWatch // times the whole run, for a handler that bypasses handlerTx through Conn

	// dead is set when the run has ended.
	dead        atomic.Bool
	usedConn    atomic.Bool // the handler called Conn, so it may have sent unseen statements
	resets      atomic.Bool // the handler may have changed settings
	movesPath   atomic.Bool // one of those may be the role or the search_path; see mayMovePath
	accessed    atomic.Bool // a statement has queried or locked a table; see beginsWithTableLock
	deallocates atomic.Bool // the handler may have dropped prepared statements

	// mu guards the connection and the following fields. Callers use TryLock: as in pgx, concurrent use
	// is an error.
	mu        sync.Mutex
	savepoint *savepoint
	used      bool                   // a statement may have reached the server
	open      closer                 // the rows or batch results that the handler has not closed
	failed    *driver.StatementError // the statement that aborted the transaction
	refused   *driver.StatementError // the first statement that the store did not send
	nested    int                    // counts the nested transactions, to name their savepoints
	locks     pgsql.LockWatch        // times each statement; see yields
	queue     writeQueue             // see queue.go
}

var _ pgx.Tx = (*handlerTx)(nil)

// closer is a query's rows or a pgx.Batch's results, which the store closes if the handler leaves them open.
type closer interface{ finish() }

var (
	errDead     = fmt.Errorf("inboxpgx: the run of the handler that this transaction belongs to is over: %w", pgx.ErrTxClosed)
	errOpenRows = errors.New("inboxpgx: the handler has rows or batch results open; close them before the next statement")
	errInUse    = errors.New("inboxpgx: the transaction is in use by another goroutine, or by the call that this one was made in")
)

// unknownSQL replaces the text of a failed statement in an error, if the handler sent it directly on the connection.
const unknownSQL = "(sent on the connection itself, text not known)"

// enter reserves the connection for one call.
func (r *handlerTx) enter() error {
	if r.dead.Load() {
		return errDead
	}
	if !r.mu.TryLock() {
		return errInUse
	}
	if r.dead.Load() {
		r.mu.Unlock()
		return errDead
	}
	return nil
}

// enterToSend reserves the connection for a call that sends a statement. It fails while rows are open, because sending
// would then make pgx break the connection.
func (r *handlerTx) enterToSend() error {
	if err := r.enter(); err != nil {
		return err
	}
	if r.conn.PgConn().IsBusy() {
		r.mu.Unlock()
		return errOpenRows
	}
	r.locks.Sending()
	return nil
}

// leave frees the connection, records the statement's result, and returns its error.
func (r *handlerTx) leave(sql string, err error) error {
	defer r.mu.Unlock()
	return r.note(sql, err)
}

// note records the result of a statement, and returns its error. It remembers the first statement that has aborted the
// transaction. The caller holds r.mu.
func (r *handlerTx) note(sql string, err error) error {
	r.used = true
	if err != nil {
		forgetDescriptions(r.conn)
	}
	pg := r.conn.PgConn()
	r.locks.Received(err, !pg.IsBusy())
	switch {
	case r.conn.IsClosed() || pg.IsBusy(): // The status of the transaction is not known.
	case pg.TxStatus() != 'E': // 'E' means that the transaction is aborted.
		r.failed = nil // The handler has rolled back any failure.
	case err != nil && r.failed == nil:
		r.failed = &driver.StatementError{SQL: sql, Err: err}
	}
	return wrapIfConnLost(r.conn, err)
}

// refuse rejects a statement that would begin, end or reconfigure the transaction, and returns the error for the
// handler. word is the offending keyword.
func (r *handlerTx) refuse(sql, word string) error {
	if r.dead.Load() {
		return errDead
	}
	remedy := sqlstore.RemedyEnd
	if word == sqltext.SetTransaction {
		remedy = sqlstore.RemedyIsolation
	}
	return r.deny(sql, fmt.Errorf("inboxpgx: %s: %w: %s", word, ErrRefused, remedy))
}

// deny records that the store did not send a statement because of err, so that the run fails even if the handler
// ignores the error. It returns err.
func (r *handlerTx) deny(sql string, err error) error {
	if !r.mu.TryLock() {
		return err
	}
	defer r.mu.Unlock()
	if r.refused == nil {
		r.refused = &driver.StatementError{SQL: sql, Err: err}
	}
	return err
}

// callHook calls driver.BeginOptions.BeforeStatement.
func (r *handlerTx) callHook(sql string) error {
	if r.batch.options.BeforeStatement == nil || r.dead.Load() {
		return nil
	}
	if err := r.batch.options.BeforeStatement(sql); err != nil {
		return r.deny(sql, err)
	}
	return nil
}

// allow returns an error if the handler must not send sql. Otherwise it records whether sql may change settings or drop
// prepared statements.
func (r *handlerTx) allow(sql string) error {
	effects := r.batch.store.effects.Scan(sql)
	if effects.Control != "" {
		return r.refuse(sql, effects.Control)
	}
	// The claim has already taken the snapshot, so a handler that locks a table first would still read old rows.
	if !r.dead.Load() && r.batch.level == "repeatable read" && r.beginsWithTableLock(sql) {
		return r.deny(sql, pgsql.ErrLateTableLock)
	}
	if effects.ChangesSettings {
		r.resets.Store(true)
		if mayMovePath(sql) {
			r.movesPath.Store(true)
		}
	}
	if effects.Deallocates {
		r.deallocates.Store(true)
	}
	return r.callHook(sql)
}

// beginsWithTableLock reports whether sql locks a table before the run has sent any query.
func (r *handlerTx) beginsWithTableLock(sql string) bool {
	if r.accessed.Load() {
		return false
	}
	access := sqltext.FirstAccess(sql)
	r.accessed.Store(access != sqltext.NoAccess)
	return access == sqltext.TableLock
}

// close ends the run, and closes what the handler left open. It returns an error if a goroutine of the
// handler still uses the connection.
func (r *handlerTx) close() error {
	if !r.mu.TryLock() {
		r.dead.Store(true)
		return errInUse
	}
	defer r.mu.Unlock()
	r.dead.Store(true)
	if r.open != nil {
		r.open.finish()
		r.open = nil
	}
	return nil
}

// touched reports whether a statement may have reached the server.
func (r *handlerTx) touched() bool { return r.used || r.usedConn.Load() }

// yields reports whether the finished run must be undone and repeated. That is so if the short lock timeout of a batch
// (BeginOptions.YieldAfter) may have affected one of its statements. The statements of a handler that has used Conn
// cannot be timed one by one, so the time of the whole run counts.
func (r *handlerTx) yields() bool {
	r.whole.Received(nil, pgsql.StatementsEnded)
	if r.locks.Yields() {
		return true
	}
	return r.usedConn.Load() && r.whole.Yields()
}

// failure returns why the run has failed even if the handler reports success, or nil. aborted says that
// the server has aborted the transaction.
func (r *handlerTx) failure(aborted bool) error {
	switch {
	case aborted && r.failed != nil:
		return r.failed
	case aborted:
		return &driver.StatementError{SQL: unknownSQL, Err: errors.New("a statement failed")}
	case r.refused != nil:
		return r.refused
	}
	return nil
}

// Exec implements pgx.Tx.
func (r *handlerTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	sql, args, err := r.rewrite(ctx, sql, args)
	if err == nil {
		err = r.allow(sql)
	}
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	return r.exec(ctx, sql, args...)
}

// exec runs a statement that needs no further check by allow.
func (r *handlerTx) exec(ctx context.Context, sql string, args ...any) (tag pgconn.CommandTag, err error) {
	if err := r.enterToSend(); err != nil {
		return pgconn.CommandTag{}, err
	}
	var results pgx.BatchResults
	if len(args) > 0 {
		results, err = r.piggyback(ctx, sql, args)
	} else { // pgx runs the text in the simple protocol.
		err = r.before(ctx, sql)
	}
	switch {
	case err != nil:
	case results != nil:
		tag, err = results.Exec()
		err = cmp.Or(err, results.Close())
	default:
		tag, err = r.conn.Exec(ctx, sql, args...)
	}
	if err == nil {
		r.rememberStatement(sql, args)
	}
	return tag, r.leave(sql, err)
}

// Query implements pgx.Tx.
func (r *handlerTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	sql, args, err := r.rewrite(ctx, sql, args)
	if err == nil {
		err = r.allow(sql)
	}
	if err == nil {
		err = r.enterToSend()
	}
	if err != nil {
		return &rows{run: r, err: err}, err
	}
	out := &rows{run: r, sql: sql, args: args, own: true}
	switch results, sendErr := r.piggyback(ctx, sql, args); {
	case sendErr != nil:
		err = sendErr
	case results == nil:
		out.in, err = r.conn.Query(ctx, sql, args...)
	default:
		if out.in, err = results.Query(); err == nil {
			out.results = results
		} else {
			_ = results.Close() // Its error is that of the query.
		}
	}
	if err == nil {
		r.open = out
	} else if out.in == nil {
		out.err = err
	}
	return out, r.leave(sql, err)
}

// QueryRow implements pgx.Tx.
func (r *handlerTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	out, _ := r.Query(ctx, sql, args...)
	return row{out}
}

// SendBatch implements pgx.Tx.
func (r *handlerTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	for _, q := range b.QueuedQueries {
		var err error
		if q.SQL, q.Arguments, err = r.rewrite(ctx, q.SQL, q.Arguments); err == nil {
			err = r.allow(q.SQL)
		}
		if err != nil {
			return pgx.FailedBatchResults(b, err)
		}
	}
	if err := r.enterToSend(); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	if err := r.before(ctx, texts(b)...); err != nil {
		return pgx.FailedBatchResults(b, r.leave("", err))
	}
	out := newBatchResults(r, b)
	free := !r.conn.PgConn().IsBusy()
	out.in = r.conn.SendBatch(ctx, b)
	if free {
		r.open = out
	}
	_ = r.leave("", nil)
	return out
}

// CopyFrom implements pgx.Tx.
func (r *handlerTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (int64, error) {
	sql := "copy " + table.Sanitize() + " from stdin"
	if err := r.callHook(sql); err != nil {
		return 0, err
	}
	if err := r.enterToSend(); err != nil {
		return 0, err
	}
	var n int64
	err := r.before(ctx, sql)
	if err == nil {
		n, err = r.conn.CopyFrom(ctx, table, columns, source)
	}
	return n, r.leave(sql, err)
}

// Prepare implements pgx.Tx.
func (r *handlerTx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	if err := r.allow(sql); err != nil {
		return nil, err
	}
	if err := r.enterToSend(); err != nil {
		return nil, err
	}
	var d *pgconn.StatementDescription
	err := r.before(ctx, sql)
	if err == nil {
		d, err = r.conn.Prepare(ctx, name, sql)
	}
	return d, r.leave(sql, err)
}

// LargeObjects implements pgx.Tx. The statements of large objects bypass handlerTx, so the store sees their effect on
// the transaction only when the run ends.
func (r *handlerTx) LargeObjects() pgx.LargeObjects {
	if r.Conn() == nil {
		return closedTx().LargeObjects()
	}
	if r.batch.tx == nil {
		r.batch.tx = r.openTx()
	}
	return r.batch.tx.LargeObjects()
}

// openTx returns the open transaction as pgx's own pgx.Tx, which large objects need. It gets one by "beginning" a
// transaction with a statement that does nothing.
func (r *handlerTx) openTx() pgx.Tx {
	if err := r.enterToSend(); err != nil {
		return closedTx()
	}
	defer r.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), undoTimeout) // The context of Start may be canceled by now.
	defer cancel()
	b := &pgx.Batch{}
	b.BeginTx(pgx.TxOptions{BeginQuery: "select"}) // The transaction is already open.
	results := r.conn.SendBatch(ctx, b)
	tx := results.Tx()
	if err := results.Close(); err != nil {
		return closedTx()
	}
	return tx
}

// closedTx returns a pgx.Tx whose methods all return pgx.ErrTxClosed.
func closedTx() pgx.Tx {
	b := &pgx.Batch{}
	b.BeginTx(pgx.TxOptions{})
	return pgx.FailedBatchResults(b, errDead).Tx()
}

// Conn implements pgx.Tx. The store cannot see what the handler sends on the result, so Conn first sends the queued writes and
// sets the run's savepoint. It returns nil after the run, because another transaction may then use the connection.
func (r *handlerTx) Conn() *pgx.Conn {
	if r.dead.Load() {
		return nil
	}
	r.usedConn.Store(true)
	if err := r.enter(); err == nil { // Otherwise a statement is running, so the savepoint is set.
		defer r.mu.Unlock()
		// The context of Start may be canceled by now.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), max(time.Until(r.queue.deadline), undoTimeout))
		defer cancel()
		_, queueErr := r.sendQueued(ctx, nil)
		if err := cmp.Or(queueErr, r.savepoint.ensure(ctx)); err != nil && r.savepoint.err == nil {
			r.savepoint.err = err // The handler's next statements are unseen, and cannot be undone alone.
		}
	}
	return r.conn
}

// Commit implements pgx.Tx; it is rejected.
func (r *handlerTx) Commit(context.Context) error { return r.refuse("commit", "commit") }

// Rollback implements pgx.Tx; it is rejected.
func (r *handlerTx) Rollback(context.Context) error { return r.refuse("rollback", "rollback") }

// Begin implements pgx.Tx: a nested transaction on a savepoint.
func (r *handlerTx) Begin(ctx context.Context) (pgx.Tx, error) {
	if err := r.enterToSend(); err != nil {
		return nil, err
	}
	r.nested++
	name := "ackafter_nested_" + strconv.Itoa(r.nested)
	sql := "savepoint " + name
	err := r.before(ctx, sql)
	if err == nil {
		_, err = r.conn.Exec(ctx, sql)
	}
	if err = r.leave(sql, err); err != nil {
		return nil, err
	}
	return &nested{run: r, name: name}, nil
}

// rewrite applies the handler's query rewriter, so that the store scans the text that reaches the
// server. It leaves named arguments to pgx, because they only replace names with numbers.
func (r *handlerTx) rewrite(ctx context.Context, sql string, args []any) (string, []any, error) {
	var options []any
	var rewriter pgx.QueryRewriter
	rest := args
loop:
	for len(rest) > 0 {
		switch a := rest[0].(type) {
		case pgx.NamedArgs, pgx.StrictNamedArgs:
			return sql, args, nil
		case pgx.QueryResultFormats, pgx.QueryResultFormatsByOID, pgx.QueryExecMode:
			options = append(options, a)
		case pgx.QueryRewriter:
			rewriter = a
		default:
			break loop
		}
		rest = rest[1:]
	}
	if rewriter == nil {
		return sql, args, nil
	}
	conn := r.Conn() //nolint:contextcheck // pgx.Tx.Conn takes no context.
	if conn == nil {
		return sql, args, errDead
	}
	sql, rest, err := rewriter.RewriteQuery(ctx, conn, sql, rest)
	if err != nil {
		return sql, args, fmt.Errorf("inboxpgx: rewrite query: %w", err)
	}
	return sql, append(options, rest...), nil
}

// nested is a nested transaction of a handler, on a savepoint of its own.
type nested struct {
	run    *handlerTx
	name   string
	closed atomic.Bool
}

var _ pgx.Tx = (*nested)(nil)

func (n *nested) err() error {
	if n.closed.Load() {
		return pgx.ErrTxClosed
	}
	return nil
}

// Begin implements pgx.Tx.
func (n *nested) Begin(ctx context.Context) (pgx.Tx, error) {
	if err := n.err(); err != nil {
		return nil, err
	}
	return n.run.Begin(ctx)
}

// Commit implements pgx.Tx: it releases the savepoint.
func (n *nested) Commit(ctx context.Context) error { return n.end(ctx, "release savepoint ") }

// Rollback implements pgx.Tx: it rolls back to the savepoint.
func (n *nested) Rollback(ctx context.Context) error { return n.end(ctx, "rollback to savepoint ") }

// end ends the nested transaction, once. sql is the statement that ends its savepoint, without the name.
func (n *nested) end(ctx context.Context, sql string) error {
	if n.closed.Swap(true) {
		return pgx.ErrTxClosed
	}
	_, err := n.run.exec(ctx, sql+n.name)
	return err
}

// Exec implements pgx.Tx.
func (n *nested) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if err := n.err(); err != nil {
		return pgconn.CommandTag{}, err
	}
	return n.run.Exec(ctx, sql, args...)
}

// Query implements pgx.Tx.
func (n *nested) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if err := n.err(); err != nil {
		return &rows{run: n.run, err: err}, err
	}
	return n.run.Query(ctx, sql, args...)
}

// QueryRow implements pgx.Tx.
func (n *nested) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	out, _ := n.Query(ctx, sql, args...)
	return row{out}
}

// SendBatch implements pgx.Tx.
func (n *nested) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if err := n.err(); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return n.run.SendBatch(ctx, b)
}

// CopyFrom implements pgx.Tx.
func (n *nested) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (int64, error) {
	if err := n.err(); err != nil {
		return 0, err
	}
	return n.run.CopyFrom(ctx, table, columns, source)
}

// Prepare implements pgx.Tx.
func (n *nested) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	if err := n.err(); err != nil {
		return nil, err
	}
	return n.run.Prepare(ctx, name, sql)
}

// LargeObjects implements pgx.Tx.
func (n *nested) LargeObjects() pgx.LargeObjects {
	if n.err() != nil {
		return closedTx().LargeObjects()
	}
	return n.run.LargeObjects()
}

// Conn implements pgx.Tx.
func (n *nested) Conn() *pgx.Conn { return n.run.Conn() }

// Contains reports whether the statements of tx commit with this run. The outbox calls it, see
// handling.Container.
func (r *handlerTx) Contains(tx any) bool {
	switch tx := tx.(type) {
	case *handlerTx:
		return tx == r
	case *nested:
		return tx.run == r
	case pgx.Tx: // It may be the application's wrapper.
		return !r.dead.Load() && tx.Conn() == r.conn
	}
	return false
}
