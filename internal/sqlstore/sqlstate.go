package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"regexp"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// classes maps SQLSTATEs, and their two-character classes, to the kind of failure. A SQLSTATE
// overrules its class. Everything else is driver.ClassMessage.
var classes = map[string]driver.Class{
	sqlstate.SerializationFailure: driver.ClassContention,
	sqlstate.DeadlockDetected:     driver.ClassContention,
	sqlstate.LockNotAvailable:     driver.ClassContention,

	"08":                        driver.ClassUnavailable, // connection exception
	sqlstate.ReadOnly:           driver.ClassUnavailable, // read-only: the server is a standby
	sqlstate.IdleTimeout:        driver.ClassUnavailable,
	sqlstate.TransactionTimeout: driver.ClassUnavailable,
	sqlstate.CompletionUnknown:  driver.ClassUnavailable,
	"53":                        driver.ClassUnavailable, // insufficient resources
	"57":                        driver.ClassUnavailable, // operator intervention
	"58":                        driver.ClassUnavailable, // system error

	sqlstate.ConfigurationLimit: driver.ClassMessage, // a limit for one statement, such as temp_file_limit
	sqlstate.QueryCanceled:      driver.ClassMessage,
}

// Classify returns the kind of failure for a SQLSTATE.
func Classify(state string) driver.Class {
	if class, ok := classes[state]; ok {
		return class
	}
	return classes[state[:min(2, len(state))]]
}

// IsTransient reports whether a transaction can be repeated at once: after a conflict, or after
// the server has lost or invalidated a prepared statement.
func IsTransient(err error) bool {
	return sqlstate.IsLostRace(err) || sqlstate.Is(err, sqlstate.FeatureNotSupported, sqlstate.UndefinedStatement)
}

// IsLockTimeout reports whether lock_timeout or statement_timeout ended a statement.
func IsLockTimeout(err error) bool {
	return sqlstate.Is(err, sqlstate.LockNotAvailable, sqlstate.QueryCanceled)
}

// IsContextError reports whether err comes from a canceled context.
func IsContextError(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// WrapNoSchema adds driver.ErrNoSchema to an error about a missing table or schema.
func WrapNoSchema(err error) error {
	if err == nil || errors.Is(err, driver.ErrNoSchema) {
		return err
	}
	if sqlstate.Is(err, sqlstate.UndefinedTable, sqlstate.UndefinedSchema) || lacksSQLiteTable(err) {
		return fmt.Errorf("%w: %w", driver.ErrNoSchema, err)
	}
	return err
}

var noSuchTable = regexp.MustCompile(`no such table: (\w+)`)

// lacksSQLiteTable reads the text, because SQLite has no code for a missing table. It does not translate its messages.
func lacksSQLiteTable(err error) bool {
	match := noSuchTable.FindStringSubmatch(err.Error())
	return match != nil && tables.Named(match[1]).Name != ""
}
