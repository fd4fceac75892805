package inboxpgx

import (
	"errors"
	"io"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// Classify implements [driver.Store]. It uses only the SQLSTATE and the type of an error.
//
// ClassContention is a serialization failure, a deadlock, a lock timeout, or a wait for other handlers
// to free a connection that took too long. It also is a handler's
// "set constraints all immediate" in a batch, which violates the guard row and succeeds alone.
//
// ClassUnavailable is a broken connection, any failure to get one, a read-only server, a transaction
// that the server's timeouts ended, and the SQLSTATE classes 08 (connection), 53 (resources), 57
// (operator, except a canceled statement) and 58 (system).
//
// Everything else is ClassMessage. That includes context errors, and network errors of a handler's
// calls to other systems.
func (s *Store) Classify(err error) driver.Class {
	var (
		acquire *acquireError
		connect *pgconn.ConnectError
		lost    *lostError
		pg      *pgconn.PgError
	)
	switch {
	case err == nil:
		return driver.ClassMessage
	case errors.Is(err, driver.ErrInFlight), errors.Is(err, connbudget.ErrBusy):
		return driver.ClassContention
	case errors.Is(err, driver.ErrCommitUnknown), errors.As(err, &acquire), errors.As(err, &connect):
		return driver.ClassUnavailable
	case errors.As(err, &pg):
		if c := classOfState(pg); c != driver.ClassMessage || !errors.As(err, &lost) {
			return c
		}
		return driver.ClassUnavailable
	case sqlstore.IsContextError(err):
		return driver.ClassMessage
	case errors.As(err, &lost), errors.Is(err, pgconn.ErrConnClosed):
		return driver.ClassUnavailable
	}
	return driver.ClassMessage
}

func classOfState(e *pgconn.PgError) driver.Class {
	switch {
	case e.Code == sqlstate.FeatureNotSupported && e.Routine == "RevalidateCachedQuery", // A table has changed.
		e.Code == sqlstate.ForeignKeyViolation && e.TableName == "inbox_guard":
		return driver.ClassContention
	}
	return sqlstore.Classify(e.Code)
}

// acquireError is a failure to get a connection from the pool.
type acquireError struct{ err error }

func (e *acquireError) Error() string { return "acquire connection: " + e.err.Error() }
func (e *acquireError) Unwrap() error { return e.err }

// lostError marks the error of a lost database connection. Classify needs the mark to distinguish it
// from the network errors of a handler's other calls.
type lostError struct{ err error }

func (e *lostError) Error() string { return e.err.Error() }
func (e *lostError) Unwrap() error { return e.err }

// wrapIfConnLost returns err as a lostError if the connection is closed.
func wrapIfConnLost(conn *pgx.Conn, err error) error {
	if err == nil || !conn.IsClosed() || unencodable(err) {
		return err
	}
	return &lostError{err}
}

// unencodable reports whether pgx closed the connection because it could not encode an argument.
func unencodable(err error) bool {
	var early pgx.ErrPreprocessingBatch
	var network net.Error
	return errors.As(err, &early) && sqlstate.Of(err) == "" && !errors.As(err, &network) && !sqlstore.IsContextError(err) &&
		!errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, pgconn.ErrConnClosed)
}

// wrapPoolError is wrapIfConnLost for a caller that no longer has the connection. It treats every error as a
// lost connection, except those of the server and of the context.
func wrapPoolError(err error) error {
	var pg *pgconn.PgError
	if err == nil || errors.Is(err, pgx.ErrNoRows) || errors.As(err, &pg) || sqlstore.IsContextError(err) {
		return err
	}
	return &lostError{err}
}
