package inbox

import (
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/driver"
)

// The errors of this package and of the stores. Test for them with errors.Is.
var (
	// ErrNoSchema: the inbox tables are missing. Store.Check, Run and Process return it.
	ErrNoSchema = driver.ErrNoSchema

	// ErrSchemaVersion: this release cannot use the version of the inbox tables. Store.Check, Run
	// and Process return it.
	ErrSchemaVersion = driver.ErrSchemaVersion

	// ErrPrivilege: the database role lacks a privilege that a consumer, the idempotency middleware or a relay
	// needs. Run, Process and Park return it. The error's text has the GRANT statements for all that is missing.
	//
	// A privilege counts if the session has it, also through ownership or an active, inherited role. Each part asks only for
	// what it uses, and Store.Claim, Outbox.Add and Consumer.Plan make no check. If a privilege is revoked later, Run returns
	// the error a few seconds after the database has rejected a statement. Two cases count as an outage instead, so that roles
	// can be rotated: the role can no longer read inbox (for a relay, inbox_outbox), or MySQL rejects the connection of a user
	// who has no privilege in the database (error 1044).
	ErrPrivilege = driver.ErrPrivilege

	// ErrRegistration: a consumer, the idempotency middleware or a destination differs from what its name has stored, in a way
	// that would lose or double data. It may be renamed, have other tenants, or use another name's group or queue. Run, Process
	// and Park return it. The error's text names the setting or the command that resolves it; see Changes.
	ErrRegistration = driver.ErrRegistration

	// ErrNotFound: the key or parked row does not exist. Lookup, GetParked and SaveResult return it.
	ErrNotFound = driver.ErrNotFound

	// ErrInFlight: another transaction held the key for too long. Nothing was done; try again later.
	ErrInFlight = driver.ErrInFlight

	// ErrPoolFull: no connection of the pool became free in time. Nothing was done; try again later.
	ErrPoolFull = connbudget.ErrFull

	// ErrPaused: Process has not run the message, because the consumer is paused. RetryDelay says when to
	// try again.
	ErrPaused = errors.New("the consumer is paused")

	// ErrLeaseLost: a leased key was taken over, finished or given up. Nothing was done.
	ErrLeaseLost = driver.ErrLeaseLost

	// ErrConflict: the key was handled before with another body. See ConflictError.
	ErrConflict = errors.New("the key was handled before with another body")

	// ErrOutsideWindow: the message may have been handled before a purge deleted its key.
	ErrOutsideWindow = errors.New("the message is behind the horizon: its key may have been handled and forgotten")

	// ErrKeyExpired: the key of a pipeline has made external calls, and has expired or was erased in the last 90 days.
	// The message has not run. An error of Process that wraps it also wraps ErrOutsideWindow.
	ErrKeyExpired = driver.ErrKeyExpired

	// ErrFilter: Config.Filter returned an error or panicked. It is wrapped together with that error.
	ErrFilter = errors.New("the filter failed")

	// ErrNeedsReconciliation is for a handler that cannot tell whether its call to another system
	// took effect. The message becomes a dead letter at once. Package pipeline returns it.
	ErrNeedsReconciliation = errors.New("needs reconciliation")

	// ErrSwallowed: the handler returned nil although one of its statements failed. On MySQL and SQLite
	// a handler may catch errors about its data, such as a duplicate key.
	ErrSwallowed = driver.ErrSwallowed

	// ErrYielded: a message in a batch had to wait for a lock. Its work was rolled back, and it runs
	// again in the next transaction without using an attempt. OnHandle hooks see it.
	ErrYielded = driver.ErrYielded

	// ErrTxEnded: the handler committed or rolled back the inbox's transaction.
	ErrTxEnded = driver.ErrTxEnded

	// ErrRefused is what a handler gets when it tries to commit or roll back the inbox's
	// transaction. The store rolls the run's writes back, and the message becomes a dead letter.
	ErrRefused = driver.ErrRefused

	// ErrNotCommitted: the database rolled the transaction back instead of committing it.
	ErrNotCommitted = driver.ErrNotCommitted

	// ErrCommitUnknown: no response to COMMIT arrived.
	ErrCommitUnknown = driver.ErrCommitUnknown

	// ErrHandlerTimeout: the handler ran for longer than Config.HandlerTimeout.
	ErrHandlerTimeout = errors.New("the handler ran past its timeout")

	// ErrPanic: the handler panicked. The error is a *PanicError.
	ErrPanic = errors.New("the handler panicked")
)

// KeyDefinitionError means that the consumer's stored keys were made by another key function,
// so every message would count as new. Run and Process return it; see Config.ReplacesKey.
type KeyDefinitionError = driver.KeyDefinitionError

// PanicError is the error of a handler that panicked. It matches ErrPanic.
type PanicError struct {
	// Value is what the handler panicked with.
	Value any
	// Stack is the handler's stack.
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("%v: %v", ErrPanic, e.Value) }

// Is reports that the error is an ErrPanic.
func (e *PanicError) Is(target error) bool { return target == ErrPanic }

func configError(field string, value any, rule string) error {
	return fmt.Errorf("inbox: config: %s = %v: %s", field, value, rule)
}

// ConflictError is an ErrConflict with both fingerprints and, if they show it, the fields that
// differ. It holds names of fields, never their values.
type ConflictError struct {
	// Stored is the fingerprint of the body that was handled, Fingerprint that of the
	// message.
	Stored, Fingerprint []byte

	// Difference lists the fields that differ. It is nil unless both fingerprints are of JSON
	// objects and come from package fingerprint.
	Difference *fingerprint.Difference

	ofWebhook bool
}

func (e *ConflictError) Error() string {
	text := ErrConflict.Error()
	if e.Difference != nil {
		text += ": " + e.Difference.String()
	}
	advice := "set Config.Fingerprint to ignore what differs"
	if e.ofWebhook {
		advice = "set webhook.Sender.Fingerprint to ignore what differs (inbox.Config.Fingerprint if that is set or there is no Sender); if not, correct the event's id"
	}
	return fmt.Sprintf("%s (fingerprint %s, the first one's is %s); if both are the same event, %s", text, shortHex(e.Fingerprint), shortHex(e.Stored), advice)
}

// Unwrap returns ErrConflict.
func (e *ConflictError) Unwrap() error { return ErrConflict }

func shortHex(b []byte) string {
	const most = 8
	return hex.EncodeToString(b[:min(len(b), most)])
}

// conflictOf is the error of a message whose key was handled with another body.
func conflictOf(t *task, first *Record) error {
	if first == nil {
		return ErrConflict
	}
	e := &ConflictError{Stored: first.Fingerprint, Fingerprint: t.claim.Fingerprint, ofWebhook: isWebhook(t.message)}
	if d, ok := fingerprint.Compare(e.Stored, e.Fingerprint, t.message); ok {
		e.Difference = &d
	}
	return withRetryAdvice(e, t, first)
}
