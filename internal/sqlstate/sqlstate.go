// Package sqlstate reads the code of a database's error without importing a driver.
package sqlstate

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
)

// InsufficientPrivilege means that the role lacks a privilege.
const InsufficientPrivilege = "42501"

// IsDenied reports whether err wraps the error InsufficientPrivilege.
func IsDenied(err error) bool { return Equivalent(err) == InsufficientPrivilege }

// IsLostRace reports whether the database has rolled a transaction back so that another one could commit.
func IsLostRace(err error) bool {
	const serializationFailure, deadlock = "40001", "40P01"
	state := Equivalent(err)
	return state == serializationFailure || state == deadlock
}

// Of returns the SQLSTATE of the PostgreSQL error that err wraps, or "" if there is none.
// It supports errors with a SQLState method (pgx, lib/pq) and those of bun's pgdriver.
//
// Of several joined errors it prefers one that does not merely follow from an aborted transaction.
func Of(err error) string {
	const inFailedTransaction = "25P02"
	state := first(err)
	if state != inFailedTransaction {
		return state
	}
	inTree(err, func(err error) bool {
		state = cmp.Or(first(err), state)
		return state != inFailedTransaction
	})
	return state
}

func first(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	// pgdriver exposes only the fields of the protocol's ErrorResponse message.
	const codeField = 'C'
	var response interface{ Field(code byte) string }
	if errors.As(err, &response) {
		return response.Field(codeField)
	}
	return ""
}

// InternalError is also what Citus sends if it loses a worker during COMMIT or a savepoint command.
const InternalError = "XX000"

// inTree reports whether match is true for err or an error that it wraps.
func inTree(err error, match func(error) bool) bool {
	if err == nil || match(err) {
		return err != nil
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return inTree(err, match) })
	}
	return inTree(errors.Unwrap(err), match)
}

// PackageOf returns the import path of the package that defines the type of v.
func PackageOf(v any) string {
	t := reflect.TypeOf(v)
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t == nil {
		return ""
	}
	return t.PkgPath()
}
