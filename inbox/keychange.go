package inbox

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/txn"
	"github.com/ackafter/ackafter/internal/webhookfingerprint"
	"github.com/ackafter/ackafter/keyfunc"
)

// This file implements Config.PreviousKey, with which a program changes its key function while two of its releases run
// side by side. The old release knows only the previous key. The new release claims (inserts) both keys in one
// transaction, and labels its rows; see column.KeyChange. The row that it writes under the previous key is called an
// alias row. Stored values and messages to users call it a marker. Three rules apply:
//
//   - A row that the old release wrote under the previous key makes a message a duplicate or a conflict, as it did
//     before.
//   - An alias row stops only the old release. For the new one, the new key decides.
//   - Parking a message (storing it for a later run) under its new key commits its alias row too. The old release runs
//     any parked row under the row's key, and would otherwise also run a duplicate under the previous key.
//
// So if the new key is free, the row of the previous key decides as follows:
//
//	the previous key has          the old release          the new release
//	no row                        runs the message         runs it
//	an alias row                  duplicate or conflict    runs it
//	a row of the old release      duplicate or conflict    the same; a retried conflict runs
//	this message as a parked row  leaves it to that row    the same
//
// The new release claims only one key if both are equal, or if the old function rejects the message.
//
// Parked messages have some exceptions, which are in rekeyParked. Every claim passes through addClaims and entryOf,
// even if the consumer has no PreviousKey.
//
// The type deriver is declared in derive.go, and task in task.go.

// previousKey is a message's key under Config.PreviousKey, and how the consumer treats that key.
type previousKey struct {
	key   string // empty if the previous function rejects the message
	index int    // the index of this key's claim in the current transaction, or -1
	// tenant is set if the old release may give the message another tenant; see driver.JobKey.PreviousTenant.
	tenant *string

	// parksUnderNewKey: the message's parked row, if it has or gets one, runs under the new key in both releases.
	parksUnderNewKey bool
	// overridesConflict: a conflict under the previous key does not stop the message, because an operator has retried it.
	overridesConflict bool
	// corrected: an operator has changed the body, so the row under the previous key has to stop the new release too.
	corrected bool
	// ignoresTwin: each release has parked the message, and the other row must not stop this one.
	ignoresTwin bool
}

// derivePrevious applies Config.PreviousKey to m, and returns nil if that is unset. It returns an error only for a
// temporary failure.
func (dv *deriver) derivePrevious(m *broker.Message, newKey string) (*previousKey, error) {
	if dv.cfg.PreviousKey == nil {
		return nil, nil
	}
	key, err := webhookfingerprint.ReadOrPayload(m, func(m *broker.Message) (string, error) { return keyfunc.Derive(dv.cfg.PreviousKey, m) })
	if isOutage(err) || isPostponed(err) {
		return nil, fmt.Errorf("inbox: derive previous key: %w", err)
	}
	// Any other error leaves the key empty, because the old release cannot have handled the message. A long new key is
	// stored as a hash, and the old release cannot run a parked row that has only that hash.
	p := &previousKey{key: key, index: -1, parksUnderNewKey: column.Key(newKey) == newKey}
	if dv.job.PreviousTenant != nil {
		p.tenant = new(dv.job.PreviousTenant(m))
	}
	return p, nil
}

// secondKey returns the previous key of t, and whether it needs a claim of its own. It does if it is not empty and
// differs from the new key.
func (t *task) secondKey() (Key, bool) {
	if t.previous == nil {
		return Key{}, false
	}
	key := t.claim.Key
	key.MessageKey = t.previous.key
	if t.previous.tenant != nil {
		key.Tenant = *t.previous.tenant
	}
	return key, key.MessageKey != "" && key != t.claim.Key
}

// addClaims adds the claims of a message, and notes their indexes in t.
func (dv *deriver) addClaims(claims *txn.Claims, t *task) {
	if t.previous == nil {
		t.index = claims.Add(t.message, t.claim)
		return
	}
	// The rows get labels, appended to their worker column, by which the new release later recognizes them. The claim
	// of the previous key has no lane and no lease, because the claim of the new key covers those.
	own := t.claim
	own.Worker += dv.keyChange.OwnLabel(t.previous.key)
	t.index = claims.Add(t.message, own)
	key, ok := t.secondKey()
	if !ok {
		return
	}
	alias := t.claim
	alias.Key = key
	alias.IsSecondKey = true
	alias.Lane = ""
	alias.CheckDiscarded = false // Several events may share a previous key.
	alias.Parked = driver.Lease{}
	alias.OwnRow = t.claim.Parked.ID
	if !t.previous.corrected {
		alias.Worker += dv.keyChange.AliasLabel(t.claim.MessageKey)
	}
	t.previous.index = claims.Add(t.message, alias)
}

// entryOf returns the result of the claim of t. During a key change t has two claims, and entryOf returns the result
// that decides whether t runs.
func (dv *deriver) entryOf(t *task, entries []Entry) claimResult {
	own := claimResult{dv.resolveConflict(t, entries[t.index]), t.index}
	if t.previous == nil {
		return own
	}
	if isAliasRow(own.Stored) && dv.writtenByNewRelease(own.Stored) {
		own.Outcome = Conflict // The new key of t is the previous key of another event, even if their bodies are equal.
	}
	// The previous key matters only if the new key was free, and the previous key has a claim of its own.
	if !own.Claimed() || t.previous.index < 0 {
		return own
	}
	old := dv.resolveConflict(t, entries[t.previous.index])
	if !old.Claimed() && dv.previousKeyDecides(t, old) {
		return claimResult{old, t.previous.index}
	}
	// Behind is set if the purge may have deleted the key. That counts for either key.
	own.Behind = cmp.Or(own.Behind, old.Behind)
	return own
}

// previousKeyDecides reports whether the row under the previous key of t keeps t from running, although its new key is
// free. old is the result of claiming the previous key.
func (dv *deriver) previousKeyDecides(t *task, old Entry) bool {
	if dv.writtenByNewRelease(old.Stored) {
		return false
	}
	// An alias row here belongs to another key change, which was rolled back. That release may have handled the message
	// under a key that this one cannot derive.
	ofAnotherChange := isAliasRow(old.Stored)
	overridden := t.previous.overridesConflict && old.Outcome != Replay
	return ofAnotherChange || !overridden
}

// writtenByNewRelease reports whether row has the label of this key change. row may be nil.
func (dv *deriver) writtenByNewRelease(row *Record) bool {
	return row != nil && dv.keyChange.Wrote(row.Worker)
}

// isAliasRow reports whether row was written under a previous key, by this key change or another. row may be nil.
func isAliasRow(row *Record) bool { return row != nil && column.IsAlias(row.Worker) }

// withRetryAdvice returns the error of a conflict. If the conflict is under the previous key, it adds a sentence that
// tells the operator what a retry would do.
func withRetryAdvice(conflict error, t *task, first *Record) error {
	switch previous, ok := t.secondKey(); {
	case !ok || first.Key != previous:
		return conflict
	case isAliasRow(first):
		return fmt.Errorf("%w; a change to another key function has marked the previous key, and may have handled the message: "+
			"a retry does not run it while that marker exists", conflict)
	}
	return fmt.Errorf("%w; the conflict is with the previous key: a retry runs the message, so retry it only if its event was not handled", conflict)
}

// claimResult is the result of the claim that decides whether a message runs, with the index of that claim.
type claimResult struct {
	Entry
	index int
}

// rekeyParked gives the task of a parked row both its new and its previous key, whichever of them the row is stored
// under. The row keeps its key, and so its place in the order of its lane. rekeyParked returns false if there is no key
// change, if a key cannot be derived, or if the row is stored under some other key.
func (dv *deriver) rekeyParked(t *task, row *driver.ParkedRecord) bool {
	if dv.cfg.PreviousKey == nil {
		return false
	}
	newKey, err := dv.messageKey(t.message)
	if isTemporary(err) {
		t.key = statusOf(err)
	}
	if err != nil {
		return false
	}
	p, err := dv.derivePrevious(t.message, newKey)
	if isTemporary(err) {
		t.key = statusOf(err)
		return false
	}
	if err != nil {
		t.retry.mustPark = deadLetter(ReasonPermanent, err)
		return false
	}
	hasEitherKey := row.MessageKey == column.Key(newKey) || row.MessageKey == column.Key(p.key)
	if !hasEitherKey && !needsKey(row) {
		return false
	}
	// A job that has got its first key takes its tenant from its arguments, and no longer from its cause.
	if p.tenant != nil {
		if err := protectDerive("tenant", func() error { return dv.deriveTenant(t.message, &t.claim) }); err != nil {
			t.retry.mustPark = deadLetter(ReasonPermanent, err)
			return false
		}
	}
	p.parksUnderNewKey = row.MessageKey == newKey && !needsKey(row)
	// A row under the new key has passed the check of its previous key, or it was a conflict and has been retried. Under
	// ConflictFail, the consumer itself schedules a conflict to run again, so that does not show an operator's retry.
	isConflict := row.Reason == ReasonConflict || isReviewedConflict(row)
	retriedConflict := isConflict && dv.cfg.OnConflict != ConflictFail
	p.overridesConflict = p.parksUnderNewKey || retriedConflict
	// A correction may have changed the new key. A redelivery of the original must still be a duplicate.
	p.corrected = isCorrected(t.message) && row.MessageKey == column.Key(p.key)
	t.claim.MessageKey = newKey
	t.previous = p
	return true
}

// retriedUnderPreviousKey reports whether t is a conflict that is parked under its previous key, and that an operator
// has reviewed and retried. Only the row's reason records that review.
func (t *task) retriedUnderPreviousKey() bool {
	return t.previous != nil && t.previous.overridesConflict && !t.previous.parksUnderNewKey
}

// messageToPark returns the message as it is stored. During a key change, a message that gets no alias row is marked
// with headerNoAlias.
func (t *task) messageToPark() *broker.Message {
	if t.previous == nil || t.previous.parksUnderNewKey || t.fromParked() {
		return t.message
	}
	return withHeader(t.message, headerNoAlias, time.Now().UTC().Format(time.RFC3339Nano))
}
