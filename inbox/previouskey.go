package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/inbox/internal/compat"
	"github.com/ackafter/ackafter/inbox/internal/keychange"
	"github.com/ackafter/ackafter/keyfunc"
)

// This file implements Config.PreviousKey. The old release knows only the previous key. The new release claims both
// keys in one transaction, and labels its rows, see package keychange. The row that it writes under the previous key is
// called a marker. Three rules follow from that:
//
//   - A row that the old release wrote under the previous key decides as it did before.
//   - A marker stops only the old release. For the new one, the new key decides.
//   - Parking a message under its new key commits its marker too. The old release runs any parked row under the row's
//     key, and would otherwise also run a duplicate under the previous key.

// previousKey is the state of a task whose consumer has a Config.PreviousKey.
type previousKey struct {
	key   string // empty if the previous function rejects the message
	index int    // of its claim in the current transaction; -1: it has none

	// parksUnderNewKey: the message's parked row, if it has or gets one, runs under the new key in both releases.
	parksUnderNewKey bool
	// overridesConflict: a conflict under the previous key does not stop it, because an operator has retried it.
	overridesConflict bool
	// unlabelled: the row under the previous key has to stop the new release too.
	unlabelled bool
	// ignoresTwin: see retryIgnoringTwin.
	ignoresTwin bool
}

// checkPreviousKey validates Config.PreviousKey.
func checkPreviousKey(previous, key keyfunc.Func) error {
	if previous == nil {
		return nil
	}
	if err := keyfunc.Validate(previous); err != nil {
		return fmt.Errorf("inbox: config: PreviousKey: %w", err)
	}
	if previous.Definition() == key.Definition() {
		return configError("PreviousKey", previous.Definition(), "must differ from the key function; give changed Go code a new name")
	}
	return nil
}

// derivePrevious returns nil without Config.PreviousKey.
func (c *Consumer[Tx]) derivePrevious(m *broker.Message, newKey string) (*previousKey, error) {
	if c.cfg.PreviousKey == nil {
		return nil, nil
	}
	key, err := compat.ReadOrPayload(m, func(m *broker.Message) (string, error) { return keyfunc.Derive(c.cfg.PreviousKey, m) })
	if isOutage(err) || isPostponed(err) {
		return nil, fmt.Errorf("inbox: derive previous key: %w", err)
	}
	// After any other error the old release cannot have handled the message. Nor can it run a parked row that has
	// only a hash of the new key.
	return &previousKey{key: key, index: -1, parksUnderNewKey: column.Key(newKey) == newKey}, nil
}

// rekeyParked gives a parked message both keys, whichever of them its row has. It reports false if it has neither.
// The row keeps its key, and so its place in the lane.
func (c *Consumer[Tx]) rekeyParked(t *task, row *driver.ParkedRecord) bool {
	if c.cfg.PreviousKey == nil {
		return false
	}
	newKey, err := c.messageKey(t.message)
	if isTemporary(err) {
		t.key = statusOf(err)
	}
	if err != nil {
		return false
	}
	p, err := c.derivePrevious(t.message, newKey)
	if isTemporary(err) {
		t.key = statusOf(err)
		return false
	}
	if err != nil {
		t.mustPark = deadLetter(ReasonPermanent, err)
		return false
	}
	hasEitherKey := row.MessageKey == column.Key(newKey) || row.MessageKey == column.Key(p.key)
	if !hasEitherKey && !needsKey(row) {
		return false
	}
	p.parksUnderNewKey = row.MessageKey == newKey && !needsKey(row)
	// A row under the new key has passed the check of its previous key, or it was a conflict and has been retried.
	// Under ConflictFail, the loop itself makes a conflict due again.
	retriedConflict := row.Reason == ReasonConflict && c.cfg.OnConflict != ConflictFail
	p.overridesConflict = p.parksUnderNewKey || retriedConflict
	// A correction may have changed the new key. A redelivery of the original must still be a duplicate.
	p.unlabelled = isCorrected(t.message) && row.MessageKey == column.Key(p.key)
	t.claim.MessageKey = newKey
	t.previous = p
	return true
}

// secondKey returns the previous key, if it needs a claim of its own.
func (t *task) secondKey() (Key, bool) {
	if t.previous == nil {
		return Key{}, false
	}
	key := t.claim.Key
	key.MessageKey = t.previous.key
	return key, key.MessageKey != "" && key != t.claim.Key
}

// appendClaims appends the claims of a message, and notes their indexes in t.
func (c *Consumer[Tx]) appendClaims(claims []driver.Claim, t *task) []driver.Claim {
	t.index = len(claims)
	claims = append(claims, t.claim)
	if t.previous == nil {
		return claims
	}
	claims[t.index].Worker += c.keyChange.OwnLabel(t.previous.key)
	key, ok := t.secondKey()
	if !ok {
		return claims
	}
	marker := t.claim
	marker.Key = key
	marker.Lane = ""
	marker.Parked = driver.Lease{}
	marker.OwnRow = t.claim.Parked.ID
	if !t.previous.unlabelled {
		marker.Worker += c.keyChange.MarkerLabel(t.claim.MessageKey)
	}
	t.previous.index = len(claims)
	return append(claims, marker)
}

// entryOf combines the results of the claims that appendClaims made for t.
func (c *Consumer[Tx]) entryOf(t *task, entries []Entry) Entry {
	own := c.resolveConflict(t, entries[t.index])
	if t.previous == nil {
		return own
	}
	if isMarker(own.Stored) && c.keyChange.Wrote(own.Stored.Worker) {
		own.Outcome = Conflict // Its new key is the previous key of another event, even if their bodies are equal.
	}
	if !own.Claimed() || t.previous.index < 0 {
		return own
	}
	old := c.resolveConflict(t, entries[t.previous.index])
	switch {
	case old.Claimed():
		own.Behind = cmp.Or(own.Behind, old.Behind)
		return own
	case old.Stored != nil && c.keyChange.Wrote(old.Stored.Worker):
		return own
	case isMarker(old.Stored):
		return old // A change that was rolled back may have handled the message under a key that nobody can derive now.
	case t.previous.overridesConflict && old.Outcome != Replay:
		return own
	}
	return old
}

func isMarker(row *Record) bool { return row != nil && keychange.IsMarker(row.Worker) }

// withRetryAdvice adds to the error of a conflict under the previous key what a retry would do.
func withRetryAdvice(conflict error, t *task, first *Record) error {
	switch previous, ok := t.secondKey(); {
	case !ok || first.Key != previous:
		return conflict
	case isMarker(first):
		return fmt.Errorf("%w; a change to another key function has marked the previous key, and may have handled the message: "+
			"a retry does not run it while that marker exists", conflict)
	}
	return fmt.Errorf("%w; the conflict is with the previous key: a retry runs the message, so retry it only if its event was not handled", conflict)
}

// cannotStopOriginal reports whether t is a corrected message whose previous key has a row of the new release. If the
// correction has changed the new key, a redelivery of the original would pass that row and run too.
func (tx *transaction[Tx]) cannotStopOriginal(t *task) bool {
	if t.previous == nil || !t.previous.unlabelled || t.previous.index < 0 {
		return false
	}
	old := tx.batch.Entries()[t.previous.index]
	return old.Stored != nil && tx.c.keyChange.Wrote(old.Stored.Worker)
}

var errCorrectedBehindMarker = errors.New("inbox: another message has taken the previous key, so the original could run too: " +
	"publish the corrected body as a new message, and discard this one")

// keepMarker makes the transaction commit t's claim of its previous key, if it holds that. The old release
// returns result for a replay.
func (tx *transaction[Tx]) keepMarker(ctx context.Context, t *task, result []byte) error {
	hasClaim := t.previous != nil && t.index >= 0 && t.previous.index >= 0
	if !hasClaim || !tx.batch.Entries()[t.previous.index].Claimed() {
		return nil
	}
	if err := tx.batch.Finish(ctx, t.previous.index, true, result); err != nil {
		return &txError{stage: stageHandler, err: fmt.Errorf("keep the previous key: %w", err)}
	}
	return nil
}

// headerNoMarker is on a message that was parked without a marker, because its new key is long. Its value is
// the time of that. It is a stored format.
const headerNoMarker = "ackafter-no-marker"

// messageToPark returns t's message, with headerNoMarker if that applies.
func (t *task) messageToPark() *broker.Message {
	if t.previous == nil || t.previous.parksUnderNewKey || t.fromParked() {
		return t.message
	}
	m := *t.message
	m.Headers = append(slices.Clip(m.Headers), broker.Header{Name: headerNoMarker, Value: time.Now().UTC().AppendFormat(nil, time.RFC3339Nano)})
	return &m
}

// outlastedKeyChange reports whether the old release may have handled a duplicate of the parked t, under a key that
// the consumer no longer claims. The old release stops a window before Config.PreviousKey is removed.
func (c *Consumer[Tx]) outlastedKeyChange(t *task) bool {
	value, lacksMarker := t.message.Headers.Get(headerNoMarker)
	claimsOnlyNewKey := t.previous == nil && t.hasKey() && !needsKey(t.row)
	if !lacksMarker || !claimsOnlyNewKey || c.cfg.OnOutsideWindow == OutsideWindowProcess {
		return false
	}
	parkedAt, err := time.Parse(time.RFC3339Nano, string(value))
	return err == nil && time.Since(parkedAt) > c.cfg.Retention
}

// retryIgnoringTwin reports whether t runs again, in a transaction that ignores other parked rows. A message with a long
// new key is parked without a marker, so each release may have parked it, and each row would stop the other. The row under the
// previous key then runs, and its success deletes both.
func (tx *transaction[Tx]) retryIgnoringTwin(t *task) bool {
	if t.previous == nil || t.previous.ignoresTwin {
		return false
	}
	isLong := column.Key(t.claim.MessageKey) != t.claim.MessageKey
	twinHasNewKey := !tx.batch.Entries()[t.index].Claimed()
	if !isLong || !twinHasNewKey {
		return false
	}
	t.previous.ignoresTwin = true
	t.alone = true
	tx.blocked.add(t.lane())
	return true
}

// dropHandledRow discards the parked row of a message that its previous key has stopped. Commit would leave the
// row, because the new key was free.
func (tx *transaction[Tx]) dropHandledRow(ctx context.Context, t *task) error {
	if !t.fromParked() || !tx.batch.Entries()[t.index].Claimed() {
		return nil
	}
	return tx.parkKeepingOutcome(ctx, t, &parkRequest{state: driver.ParkedDiscarded, reason: ReasonConflict, err: errHandledBefore})
}

var errHandledBefore = errors.New("inbox: the old release has handled the message's previous key")

// originKey returns the key from which m's outbox ids derive. That is the previous key, so that both releases derive the
// same ids, unless two events could then share them. unique says that the rest of the origin tells all events apart.
func (c *Consumer[Tx]) originKey(m *Message, unique bool) string {
	if m.previous == nil || m.previous.key == "" {
		return m.MessageKey
	}
	if unique {
		return m.previous.key
	}
	fromBody, _ := c.messageKey(&broker.Message{Body: m.delivered.Body})
	fingerprintCoversKey := c.cfg.Fingerprint == nil && fromBody == m.MessageKey
	if fingerprintCoversKey {
		return m.previous.key
	}
	return m.MessageKey
}
