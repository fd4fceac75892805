package inboxsql

import (
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"io"
	"net"
	"syscall"

	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// Classify implements [driver.Store]. It uses the error's code.
//
// The store marks the errors of its own lost connections, which are ClassUnavailable. A network error
// of a handler's call to another system is ClassMessage.
func (s *Store) Classify(err error) driver.Class {
	switch {
	case err == nil:
		return driver.ClassMessage
	case errors.Is(err, driver.ErrInFlight), errors.Is(err, connbudget.ErrBusy):
		return driver.ClassContention
	case errors.Is(err, driver.ErrCommitUnknown), isUnavailable(err):
		return driver.ClassUnavailable
	}
	return s.dialect.Classify(err)
}

// unavailableError marks an error as an outage of this store's database.
type unavailableError struct{ err error }

func (e *unavailableError) Error() string { return e.err.Error() }
func (e *unavailableError) Unwrap() error { return e.err }

// wrapIfConnLost wraps err in an unavailableError if the connection was lost. err must come from the driver.
func wrapIfConnLost(err error) error {
	if err == nil || isUnavailable(err) || !connectionLost(err) || sqlstore.IsContextError(err) {
		return err
	}
	return &unavailableError{err}
}

func isUnavailable(err error) bool {
	var e *unavailableError
	return errors.As(err, &e)
}

// hasCode reports whether err is a response of the database.
func hasCode(err error) bool {
	_, isSQLite := sqlstate.SQLiteCode(err)
	return isSQLite || sqlstate.Equivalent(err) != ""
}

func connectionLost(err error) bool {
	for _, e := range []error{
		sqldriver.ErrBadConn, sql.ErrConnDone, net.ErrClosed, io.EOF, io.ErrUnexpectedEOF,
		syscall.ECONNRESET, syscall.ECONNREFUSED, syscall.ECONNABORTED, syscall.EPIPE, syscall.ETIMEDOUT,
	} {
		if errors.Is(err, e) {
			return true
		}
	}
	// PostgreSQL drivers report by SafeToRetry that they could not use the connection at all.
	var retry interface{ SafeToRetry() bool }
	if errors.As(err, &retry) && retry.SafeToRetry() {
		return true
	}
	var operation *net.OpError
	return errors.As(err, &operation) || sqlstate.IsInvalidConn(err)
}
