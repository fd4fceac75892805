package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// The SQLSTATEs that the stores act on. They never read an error's text, which may be in any language.
const (
	FeatureNotSupported   = "0A000" // also a cached plan whose table has changed
	ForeignKeyViolation   = "23503"
	ActiveTransaction     = "25001"
	ReadOnly              = "25006"
	NoActiveTransaction   = "25P01"
	InFailedTransaction   = "25P02"
	UndefinedStatement    = "26000"
	UndefinedCursor       = "34000"
	UndefinedSavepoint    = "3B001"
	UndefinedSchema       = "3F000"
	SerializationFailure  = "40001"
	CompletionUnknown     = "40003"
	DeadlockDetected      = "40P01"
	InsufficientPrivilege = sqlstate.InsufficientPrivilege
	UndefinedTable        = "42P01"
	LockNotAvailable      = "55P03"
	QueryCanceled         = "57014"
)

// classes maps SQLSTATEs, and their two-character classes, to the kind of failure. A SQLSTATE
// overrules its class. Everything else is driver.ClassMessage.
var classes = map[string]driver.Class{
	SerializationFailure: driver.ClassContention,
	DeadlockDetected:     driver.ClassContention,
	LockNotAvailable:     driver.ClassContention,

	"08":              driver.ClassUnavailable, // connection exception
	ReadOnly:          driver.ClassUnavailable, // read-only: the server is a standby
	"25P03":           driver.ClassUnavailable, // idle_in_transaction_session_timeout
	"25P04":           driver.ClassUnavailable, // transaction_timeout
	CompletionUnknown: driver.ClassUnavailable,
	"53":              driver.ClassUnavailable, // insufficient resources
	"57":              driver.ClassUnavailable, // operator intervention
	"58":              driver.ClassUnavailable, // system error

	"53400":       driver.ClassMessage, // a limit for one statement, such as temp_file_limit
	QueryCanceled: driver.ClassMessage,
}

// Classify returns the kind of failure for a SQLSTATE.
func Classify(state string) driver.Class {
	if class, ok := classes[state]; ok {
		return class
	}
	return classes[state[:min(2, len(state))]]
}

// HasState reports whether err has one of the SQLSTATEs, see sqlstate.Equivalent.
func HasState(err error, states ...string) bool {
	return err != nil && slices.Contains(states, sqlstate.Equivalent(err))
}

// IsConflict reports whether a transaction failed only because of a concurrent one.
func IsConflict(err error) bool { return sqlstate.IsLostRace(err) }

// IsTransient reports whether a transaction can be repeated at once: after a conflict, or after
// the server has lost or invalidated a prepared statement.
func IsTransient(err error) bool {
	return IsConflict(err) || HasState(err, FeatureNotSupported, UndefinedStatement)
}

// IsLockTimeout reports whether lock_timeout or statement_timeout ended a statement.
func IsLockTimeout(err error) bool { return HasState(err, LockNotAvailable, QueryCanceled) }

// IsContextError reports whether err comes from a context that ended.
func IsContextError(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// WrapNoSchema adds driver.ErrNoSchema to an error about a missing table or schema.
func WrapNoSchema(err error) error {
	if HasState(err, UndefinedTable, UndefinedSchema) {
		return fmt.Errorf("%w: %w", driver.ErrNoSchema, err)
	}
	return err
}
