package inbox

import (
	"context"
	"errors"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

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
		t.retry.mustPark = deadLetter(ReasonPermanent, err)
		return false
	}
	hasEitherKey := row.MessageKey == column.Key(newKey) || row.MessageKey == column.Key(p.key)
	if !hasEitherKey && !needsKey(row) {
		return false
	}
	p.parksUnderNewKey = row.MessageKey == newKey && !needsKey(row)
	// A row under the new key has passed the check of its previous key, or it was a conflict and has been retried.
	// Under ConflictFail, the loop itself makes a conflict due again.
	isConflict := row.Reason == ReasonConflict || isReviewedConflict(row)
	retriedConflict := isConflict && c.cfg.OnConflict != ConflictFail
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

// cannotStopOriginal reports whether t is a corrected message whose previous key has a row of the new release. If the
// correction has changed the new key, a redelivery of the original would pass that row and run too.
func (tx *transaction[Tx]) cannotStopOriginal(t *task) bool {
	if t.previous == nil || !t.previous.corrected || t.previous.index < 0 {
		return false
	}
	return tx.consumer.writtenByNewRelease(tx.db.Entries()[t.previous.index].Stored)
}

var errCorrectedBehindAlias = errors.New("inbox: another message has taken the previous key, so the original could run too: " +
	"publish the corrected body as a new message, and discard this one")

// headerNoAlias is on a message that was parked without an alias row, because its new key is long. Its value is
// the time of that. It is a stored format.
const headerNoAlias = "ackafter-no-marker"

// messageToPark returns t's message, with headerNoAlias if that applies.
func (t *task) messageToPark() *broker.Message {
	if t.previous == nil || t.previous.parksUnderNewKey || t.fromParked() {
		return t.message
	}
	return withHeader(t.message, headerNoAlias, time.Now().UTC().Format(time.RFC3339Nano))
}

// aliasMissingSince returns the time of m's headerNoAlias, if it has a valid one.
func aliasMissingSince(m *broker.Message) (time.Time, bool) {
	value, found := m.Headers.Get(headerNoAlias)
	if !found {
		return time.Time{}, false
	}
	parkedAt, err := time.Parse(time.RFC3339Nano, string(value))
	return parkedAt, err == nil
}

// retryIgnoringTwin reports whether t runs again, in a transaction that ignores other parked rows. A message with a long
// new key is parked without an alias row, so each release may have parked it, and each row would stop the other. The row under the
// previous key then runs, and its success deletes both.
func (tx *transaction[Tx]) retryIgnoringTwin(t *task) bool {
	if t.previous == nil || t.previous.ignoresTwin {
		return false
	}
	isLong := column.Key(t.claim.MessageKey) != t.claim.MessageKey
	twinHasNewKey := !tx.db.Entries()[t.index].Claimed()
	if !isLong || !twinHasNewKey {
		return false
	}
	t.previous.ignoresTwin = true
	t.retry.alone = true
	tx.lanes.blocked.add(t.lane())
	return true
}

// dropHandledRow discards the parked row of a message that its previous key has stopped. Commit would leave the
// row, because the new key was free.
func (tx *transaction[Tx]) dropHandledRow(ctx context.Context, t *task) error {
	if !t.fromParked() || !tx.db.Entries()[t.index].Claimed() {
		return nil
	}
	return tx.parkKeepingOutcome(ctx, t, &parkRequest{state: driver.ParkedDiscarded, reason: ReasonConflict, err: errHandledBefore})
}

var errHandledBefore = errors.New("inbox: the old release has handled the message's previous key")
