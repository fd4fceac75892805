package inbox

import (
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/fingerprint"
)

// Errors of this package. Test with errors.Is.
var (
	// ErrNoSchema is returned by Store.Check, Run and Process when the inbox
	// tables are missing.
	ErrNoSchema = errors.New("the inbox tables are missing (make them with `ackafter migrate up`)")

	// ErrSchemaVersion is returned by Store.Check, Run and Process when the
	// inbox tables are of a version that this release does not work with.
	ErrSchemaVersion = errors.New("the inbox tables have another version")

	// ErrNotFound is returned by Lookup, GetParked and SaveResult.
	ErrNotFound = errors.New("not found")

	// ErrInFlight: another transaction holds the key and did not end in time.
	// Nothing was done; try again later.
	ErrInFlight = errors.New("the key is being worked on elsewhere")

	// ErrLeaseLost: somebody else has taken the leased key over, or it was finished or
	// given up. Nothing was done. See Leaser.
	ErrLeaseLost = errors.New("the lease of the key was lost")

	// ErrConflict: the key was handled before with another body. See ConflictError.
	ErrConflict = errors.New("the key was handled before with another body")

	// ErrOutsideWindow: the message is behind the horizon, so it may have been
	// handled before its key was forgotten.
	ErrOutsideWindow = errors.New("the message is behind the horizon: its key may have been handled and forgotten")

	// ErrNeedsReconciliation is for handlers that call the outside world: a call may have
	// happened, and only a person can find out. The message becomes a dead letter at once,
	// ReasonNeedsReconciliation. Package pipeline returns it.
	ErrNeedsReconciliation = errors.New("needs reconciliation")

	// ErrSwallowed: a statement of the handler failed, the handler ignored it.
	ErrSwallowed = errors.New("the handler reported success although one of its statements failed")

	// ErrYielded: a message in a batch had to wait for a lock. Its work was rolled back,
	// and it runs again in the next transaction without using an attempt. Batch.Finish
	// returns it, and OnHandle hooks see it.
	ErrYielded = errors.New("the message had to wait for a lock and runs again in the next transaction")

	// ErrTxEnded: the handler committed or rolled back the transaction that
	// belongs to the inbox.
	ErrTxEnded = errors.New("the handler ended the transaction, which belongs to the inbox")

	// ErrRefused is what a handler gets that tries to commit or roll back the
	// transaction, which belongs to the inbox. Nothing was ended and the run's
	// writes are rolled back; another attempt is of no use.
	ErrRefused = errors.New("refused: the transaction belongs to the inbox")

	// ErrNotCommitted: the transaction was rolled back instead of committed.
	ErrNotCommitted = errors.New("the transaction was rolled back")

	// ErrCommitUnknown: the answer to COMMIT did not come.
	ErrCommitUnknown = errors.New("no answer to COMMIT: it is not known whether it happened")

	// ErrHandlerTimeout: the handler did not end within Config.HandlerTimeout.
	ErrHandlerTimeout = errors.New("the handler ran past its timeout")

	// ErrPanic: the handler panicked; the error is a *PanicError.
	ErrPanic = errors.New("the handler panicked")
)

// KeyDefinitionError is returned by Run and Process when the consumer's key
// function is not the one that its stored keys were made with: every key would
// count as new. It names both.
type KeyDefinitionError struct {
	Consumer string
	Stored   string
	Now      string
}

func (e *KeyDefinitionError) Error() string {
	return fmt.Sprintf("inbox: consumer %q: the stored keys were made by %q, the key function is now %q: "+
		"every message would count as new; to accept that set Config.ReplacesKey to the stored definition",
		e.Consumer, e.Stored, e.Now)
}

// SchemaVersionError is what Store.Check returns for tables of another version.
// It matches ErrSchemaVersion.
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

// Is reports that the error is an ErrSchemaVersion.
func (e *SchemaVersionError) Is(target error) bool { return target == ErrSchemaVersion }

// PanicError is the failed attempt of a handler that panicked. It matches
// ErrPanic.
type PanicError struct {
	// Value is what the handler panicked with.
	Value any
	// Stack is the handler's stack.
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("%v: %v", ErrPanic, e.Value) }

// Is reports that the error is an ErrPanic.
func (e *PanicError) Is(target error) bool { return target == ErrPanic }

// StatementError is a statement of a handler that failed. Stores wrap it
// together with ErrSwallowed.
type StatementError struct {
	// SQL is the statement's text, without arguments.
	SQL string
	// Err is the database's error.
	Err error
}

func (e *StatementError) Error() string { return fmt.Sprintf("statement %q: %v", e.SQL, e.Err) }

// Unwrap returns the database's error.
func (e *StatementError) Unwrap() error { return e.Err }

// configError is one field of the configuration that breaks a rule.
func configError(field string, value any, rule string) error {
	return fmt.Errorf("inbox: config: %s = %v: %s", field, value, rule)
}

// ConflictError is an ErrConflict that says which bodies, and as far as the fingerprints
// tell, in what they differ. It holds names of fields and never a value.
type ConflictError struct {
	// Stored is the fingerprint of the body that was handled, Fingerprint that of the
	// message.
	Stored, Fingerprint []byte

	// Difference is in which fields they differ, for fingerprints of package
	// fingerprint that are of JSON objects; else nil.
	Difference *fingerprint.Difference
}

// Error says it in a line.
func (e *ConflictError) Error() string {
	text := ErrConflict.Error()
	if e.Difference != nil {
		text += ": " + e.Difference.String()
	}
	return fmt.Sprintf("%s (fingerprint %s, the first one's is %s); if both are the same event, set Config.Fingerprint to ignore what differs", text, shortHex(e.Fingerprint), shortHex(e.Stored))
}

// Unwrap returns ErrConflict.
func (e *ConflictError) Unwrap() error { return ErrConflict }

func shortHex(b []byte) string {
	const most = 8
	return hex.EncodeToString(b[:min(len(b), most)])
}

// conflictOf is the error of a message whose key was handled with another body.
func conflictOf(w *work, first *Record) error {
	if first == nil {
		return ErrConflict
	}
	e := &ConflictError{Stored: first.Fingerprint, Fingerprint: w.claim.Fingerprint}
	if d, ok := fingerprint.Compare(e.Stored, e.Fingerprint, w.message); ok {
		e.Difference = &d
	}
	return e
}
