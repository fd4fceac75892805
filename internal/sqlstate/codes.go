package sqlstate

import (
	"slices"
	"strings"
)

// The SQLSTATEs that ackafter acts on, under PostgreSQL's names. Codes are preferred to texts, which may be in any language.
const (
	ProtocolViolation     = "08P01"
	FeatureNotSupported   = "0A000" // also a cached plan whose table has changed
	DivisionByZero        = "22012"
	ForeignKeyViolation   = "23503"
	UniqueViolation       = "23505"
	ActiveTransaction     = "25001"
	ReadOnly              = "25006"
	NoActiveTransaction   = "25P01"
	InFailedTransaction   = "25P02"
	IdleTimeout           = "25P03"
	TransactionTimeout    = "25P04"
	UndefinedStatement    = "26000"
	UndefinedCursor       = "34000"
	UndefinedSavepoint    = "3B001"
	UndefinedSchema       = "3F000"
	SerializationFailure  = "40001"
	CompletionUnknown     = "40003"
	DeadlockDetected      = "40P01"
	InsufficientPrivilege = "42501"
	UndefinedObject       = "42704" // such as the role of the session
	UndefinedTable        = "42P01"
	DuplicateStatement    = "42P05"
	TooManyConnections    = "53300"
	ConfigurationLimit    = "53400"
	LockNotAvailable      = "55P03"
	QueryCanceled         = "57014"
	InternalError         = "XX000" // also from Citus, if it loses a worker during COMMIT or a savepoint command
)

// Is reports whether err has one of the SQLSTATEs, see Equivalent.
func Is(err error, states ...string) bool {
	return err != nil && slices.Contains(states, Equivalent(err))
}

// IsDenied reports whether the role lacks a privilege.
func IsDenied(err error) bool { return Is(err, InsufficientPrivilege) }

// IsLostRace reports whether the database has rolled a transaction back so that another one could commit.
func IsLostRace(err error) bool { return Is(err, SerializationFailure, DeadlockDetected) }

// RefusesLogin reports whether a SQLSTATE rejects the user or the database's name.
func RefusesLogin(state string) bool {
	const invalidAuthorization, noDatabase = "28", "3D000"
	return strings.HasPrefix(state, invalidAuthorization) || state == noDatabase
}

// IsUnsupported reports whether the server lacks a feature, syntax, function or setting.
func IsUnsupported(err error) bool {
	const syntaxError, undefinedFunction = "42601", "42883"
	return Is(err, FeatureNotSupported, syntaxError, undefinedFunction, UndefinedObject)
}

// RejectsStatement reports whether the database rejects the SQL whatever its arguments are, as when a privilege or a
// column is missing.
func RejectsStatement(err error) bool {
	const syntaxOrAccess = "42"
	return strings.HasPrefix(Equivalent(err), syntaxOrAccess) || IsUnsupported(err)
}

// IsExhausted reports whether the database is out of disk, memory or connections.
func IsExhausted(err error) bool {
	const noResources, diskFull, outOfMemory = "53000", "53100", "53200"
	return Is(err, noResources, diskFull, outOfMemory, TooManyConnections) || hasResultCode(err, sqliteNoMemory, sqliteIO, sqliteFull)
}

// IsStorageFailure reports whether the database cannot read or write a file. MySQL can report a full disk that way.
func IsStorageFailure(err error) bool {
	const ioError = "58030"
	return Is(err, ioError)
}

// IsUnusableFile reports whether SQLite cannot open its file as a database.
func IsUnusableFile(err error) bool { return hasResultCode(err, sqliteCannotOpen, sqliteNotADatabase) }

// IsUniqueViolation reports whether a row has the key of another one.
func IsUniqueViolation(err error) bool {
	return Is(err, UniqueViolation) || hasResultCode(err, sqliteUnique, sqlitePrimaryKey)
}
