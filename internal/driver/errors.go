package driver

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/keyfunc"
)

// The errors that stores wrap. Package inbox has the same values and describes each.
var (
	ErrNoSchema      = errors.New("the inbox tables are missing (make them with `ackafter migrate up`)")
	ErrSchemaVersion = errors.New("the inbox tables have another version")
	ErrPrivilege     = errors.New("the database role lacks privileges")
	ErrRegistration  = errors.New("the program contradicts the registration of its name")
	ErrNotFound      = errors.New("not found")
	ErrInFlight      = errors.New("the key is being worked on elsewhere")
	ErrLeaseLost     = errors.New("the lease of the key was lost")
	ErrKeyExpired    = errors.New("the key has expired after it made external calls, and another run could book their old results again")
	ErrSwallowed     = errors.New("the handler reported success although one of its statements failed")
	ErrYielded       = errors.New("the message had to wait for a lock and runs again in the next transaction")
	ErrTxEnded       = errors.New("the handler ended the transaction, which belongs to the inbox")
	ErrRefused       = errors.New("refused: the transaction belongs to the inbox")
	ErrNotCommitted  = errors.New("the transaction was rolled back")
	ErrCommitUnknown = errors.New("no answer to COMMIT: it is not known whether it happened")
)

// ErrUnsettled is wrapped by the error of pipeline.Do while an external call of the pipeline's run has an unknown
// outcome, or while the call still has to be recorded in the application's data or undone. The holder of the key's
// lease must not finish the key in that state.
var ErrUnsettled = errors.New("the run has an unsettled call")

// ErrUnsafeSetting rejects a start because of a finding of Advisor.ConfigFindings.
var ErrUnsafeSetting = errors.New("a setting can lose or corrupt data")

// KeyDefinitionError means that a consumer's name is registered with another key function. Either another
// consumer uses the name, or the function has changed or the consumer was renamed, so that every message
// would count as new.
type KeyDefinitionError struct {
	Consumer string
	Stored   string
	Now      string
}

func (e *KeyDefinitionError) Error() string {
	if to, ok := RenamedTo(e.Stored); ok {
		return fmt.Sprintf("inbox: consumer %q was renamed to %q, which now has its keys: use that name; "+
			"to give the old name to a new consumer, for which every message is new, set Config.ReplacesKey to %q",
			e.Consumer, to, e.Stored)
	}
	old := "the old function"
	if e.Stored == keyfunc.Header(handling.HeaderID).Definition() {
		old = "outbox.KeyFunc(), which is also the function of a job without a Key"
	}
	return fmt.Sprintf("inbox: consumer %q: another consumer, webhook or HTTP middleware may use this name, and each needs its own: "+
		"the stored keys were made by %q, but this key function is %q; only if it is the same consumer and its key function has changed, "+
		"set Config.PreviousKey to %s; once its keys are purged, set Config.ReplacesKey to the stored definition instead; "+
		"if the old function has never stored a key, as after a typo in a field's name, stop every process that still has it, "+
		"set Config.ReplacesKey to %[2]q, and retry the dead letters with the reason \"invalid key\"",
		e.Consumer, e.Stored, e.Now, old)
}

// SchemaVersionError is an ErrSchemaVersion with both versions.
type SchemaVersionError struct {
	Have, Need int
}

func (e *SchemaVersionError) Error() string {
	todo := "run `ackafter migrate up`"
	if e.Have > e.Need {
		todo = "use a newer release of ackafter"
	}
	return fmt.Sprintf("the inbox tables have version %d, this release needs version %d; %s", e.Have, e.Need, todo)
}

// Is reports whether target is ErrSchemaVersion.
func (e *SchemaVersionError) Is(target error) bool { return target == ErrSchemaVersion }

// PrivilegeError is an ErrPrivilege that lists all missing privileges.
type PrivilegeError struct {
	Role string
	// Missing has the privileges that the role lacks, by table. If the role may not use a table's schema, it lists all
	// privileges that the role needs on that table.
	Missing map[string]tables.Privilege
	// Statements are the SQL statements that grant the missing privileges.
	Statements []string
}

func (e *PrivilegeError) Error() string {
	return fmt.Sprintf("the database role %q lacks privileges; run these statements as the owner of the tables:\n%s", e.Role, strings.Join(e.Statements, "\n"))
}

// Is reports whether target is ErrPrivilege.
func (e *PrivilegeError) Is(target error) bool { return target == ErrPrivilege }

// SQLState returns the code with which the database would reject the statements of the role.
func (e *PrivilegeError) SQLState() string { return sqlstate.InsufficientPrivilege }

// IsSetupError reports whether err needs a migration, a grant or a change of configuration, so that retrying cannot help.
func IsSetupError(err error) bool {
	return errors.Is(err, ErrNoSchema) || errors.Is(err, ErrSchemaVersion) || errors.Is(err, ErrPrivilege) || errors.Is(err, ErrRegistration) ||
		errors.Is(err, ErrUnsafeSetting) || errors.As(err, new(*KeyDefinitionError))
}

// StatementError is a failed statement of a handler. Stores wrap it together with ErrSwallowed.
type StatementError struct {
	// SQL is the statement's text, without arguments.
	SQL string
	// Err is the database's error.
	Err error
}

func (e *StatementError) Error() string { return fmt.Sprintf("statement %q: %v", e.SQL, e.Err) }

// Unwrap returns the database's error.
func (e *StatementError) Unwrap() error { return e.Err }

// LeasedError is an ErrInFlight for a key that is leased, see Leaser.
type LeasedError struct {
	// Stored is the row of the key.
	Stored *Record
	// Left is the time until the lease ends, or zero if it has expired. Only Leaser.Acquire takes
	// over an expired lease. For other claims the key stays in flight, since its work may be partly
	// done.
	Left time.Duration
}

func (e *LeasedError) Error() string {
	if e.Left <= 0 {
		return fmt.Sprintf("%v: its lease has expired, and another attempt can take over", ErrInFlight)
	}
	return fmt.Sprintf("%v: it is leased for %v more", ErrInFlight, e.Left.Round(time.Millisecond))
}

// Unwrap returns ErrInFlight.
func (e *LeasedError) Unwrap() error { return ErrInFlight }
