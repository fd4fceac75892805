// Package sqlstate reads the code of a database's error without importing a driver.
package sqlstate

import "errors"

// InsufficientPrivilege means that the role lacks a privilege.
const InsufficientPrivilege = "42501"

// IsDenied reports whether err wraps the error InsufficientPrivilege.
func IsDenied(err error) bool { return Of(err) == InsufficientPrivilege }

// Of returns the SQLSTATE of the PostgreSQL error that err wraps, or "" if there is none.
// It supports errors with a SQLState method (pgx, lib/pq) and those of bun's pgdriver.
func Of(err error) string {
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
