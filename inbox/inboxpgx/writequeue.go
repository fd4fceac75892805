package inboxpgx

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// A full queue is sent before it takes another write. That bounds its memory.
const (
	maxQueuedWrites = 256
	maxQueuedBytes  = 1 << 20
)

// minWriteTime is the least time for the writes that go with COMMIT. A handler may have used all its own time after it queued them,
// and the middleware commits even then.
const minWriteTime = time.Second

// statement is SQL with arguments that nobody else can change.
type statement struct {
	sql        string
	args       []any
	isOfOutbox bool // it comes from Add, not from the handler's own SQL
}

// isWrite is false for the store's statements between the writes.
func (s statement) isWrite() bool { return len(s.args) > 0 }

// failure returns the run's error if s has failed. It names s, because the handler has had no chance to do that.
func (s statement) failure(err error) *driver.QueuedWriteError {
	switch {
	case s.isOfOutbox:
		err = fmt.Errorf("add to the outbox: %w", sqlstore.WrapNoSchema(err))
	case s.isWrite():
		err = fmt.Errorf("statement %q: %w", s.sql, err)
	}
	return &driver.QueuedWriteError{Err: err}
}

// writeQueue holds the writes of one run that are not sent yet. The zero value is empty.
type writeQueue struct {
	deadline time.Time // the handler's; zero if writes must run at once
	writes   []statement
	size     int                      // of their strings and byte slices
	failure  *driver.QueuedWriteError // set once the server has rejected a write
}

func (w *writeQueue) add(s statement) {
	w.writes = append(w.writes, s)
	for _, arg := range s.args {
		switch v := arg.(type) {
		case string:
			w.size += len(v)
		case []byte:
			w.size += len(v)
		}
	}
}

func (w *writeQueue) isFull() bool {
	return len(w.writes) >= maxQueuedWrites || w.size >= maxQueuedBytes
}

func (w *writeQueue) clear() { w.writes, w.size = nil, 0 }

func (w *writeQueue) queueIn(q *roundTrip) {
	for _, write := range w.writes {
		q.Queue(write.sql, write.args...)
	}
}

// read reads the results of queueIn, and sets w.failure if one of the writes was rejected. After any other error, such as a lost
// connection, the writes may or may not have run.
func (w *writeQueue) read(r *reader) {
	failed := -1
	for i := 0; i < len(w.writes) && r.err == nil; i++ {
		if r.exec(); isRejection(r.err) {
			failed = i
		}
	}
	if early, ok := errors.AsType[pgx.ErrPreprocessingBatch](r.err); ok { // pgx reports it with the first result, whichever statement it concerns.
		failed = slices.IndexFunc(w.writes, func(s statement) bool { return s.sql == early.SQL() })
	}
	if failed >= 0 && (isRejection(r.err) || unencodable(r.err)) {
		w.failure = w.writes[failed].failure(r.err)
	}
}

// hiddenFailure returns the error for a statement after a rejected write. It does not wrap the server's error, which the handler
// would take for that statement's own.
func (w *writeQueue) hiddenFailure() error {
	return errors.New("inboxpgx: the statement has not run, because " + w.failure.Error())
}

// queueForCommit adds the writes to the beginning of the round trip of COMMIT, under the handler's deadline.
func (w *writeQueue) queueForCommit(q *roundTrip) {
	if len(w.writes) == 0 {
		return
	}
	left := w.timeForCommit()
	w.deadline = time.Now().Add(left)
	w.shareTime()
	millis, _ := pgsql.Timeouts(left, 0)
	q.Queue(pgsql.LimitQueued, min(millis, math.MaxInt32))
	w.queueIn(q)
	q.Queue(pgsql.EndQueued)
	q.ofHandler = q.Len()
}

// timeForCommit returns the time that the server allows the writes that go with COMMIT.
func (w *writeQueue) timeForCommit() time.Duration { return max(time.Until(w.deadline), minWriteTime) }

// shareTime limits each write after the first to the time that the earlier ones have left.
func (w *writeQueue) shareTime() {
	first := slices.IndexFunc(w.writes, statement.isWrite)
	later := w.writes[first+1:]
	w.writes = slices.Clip(w.writes[:first+1])
	for _, s := range later {
		if s.isWrite() {
			w.writes = append(w.writes, statement{sql: pgsql.ShortenQueued})
		}
		w.writes = append(w.writes, s)
	}
}

// readForCommit reads the results of queueForCommit. If a write was rejected or too late, r.err is then a driver.QueuedWriteError.
func (w *writeQueue) readForCommit(r *reader) {
	if len(w.writes) == 0 {
		return
	}
	r.exec()
	w.read(r)
	hasRun := r.err == nil
	r.exec()
	isTimeout := sqlstate.Is(r.err, sqlstate.QueryCanceled) && !time.Now().Before(w.deadline)
	switch {
	case hasRun && (isTimeout || sqlstate.Is(r.err, sqlstate.DivisionByZero)):
		w.failure = &driver.QueuedWriteError{Err: context.DeadlineExceeded}
	case w.failure == nil:
		return
	case isTimeout:
		w.failure.Err = fmt.Errorf("%w: %w", context.DeadlineExceeded, w.failure.Err)
	}
	r.err = w.failure
}

// extend lengthens the deadline of a COMMIT by the time that the server allows the queued writes.
func (w *writeQueue) extend(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, hasDeadline := ctx.Deadline()
	if len(w.writes) == 0 || !hasDeadline {
		return ctx, func() {}
	}
	return context.WithDeadline(context.WithoutCancel(ctx), deadline.Add(w.timeForCommit()))
}

// isRejection reports whether the server has responded to a statement with an ERROR. A FATAL error instead concerns the connection.
func isRejection(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (pg.SeverityUnlocalized == "ERROR" || pg.SeverityUnlocalized == "" && pg.Severity == "ERROR")
}
