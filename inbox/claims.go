package inbox

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/compat"
)

// planClaims chooses the keys to claim, each at most once. A second message with the same key and
// fingerprint shares the result of the first, its leader. One with another fingerprint waits for the
// next transaction, with the rest of its lane, so that a committed row decides the conflict.
func (tx *transaction[Tx]) planClaims() {
	sortParked(tx.tasks)
	var leaders map[Key]*task
	if len(tx.tasks) > 1 {
		leaders = make(map[Key]*task, len(tx.tasks))
	}
	tx.claims = slices.Grow(tx.one.claims[:0], len(tx.tasks))
	tx.unclaimed = nil
	for _, t := range tx.tasks {
		t.result = result{}
		t.index = -1
		t.leader = nil
		secondKey, hasSecondKey := t.secondKey()
		switch leader := leaders[t.claim.Key]; {
		case t.lost() && !t.effectsUnknown():
			t.result.kind = resultLost
		case t.recalled():
			tx.unclaimed.add(t.lane())
		case tx.unclaimed[t.lane()]:
		case t.redriven != "":
			t.result = result{kind: resultDone, outcome: t.redriven}
		case t.keyErr != nil:
		case leader == nil && hasSecondKey && leaders[secondKey] != nil, leader != nil && leader.claim.Key != t.claim.Key:
			tx.unclaimed.add(t.lane()) // A marker (see previouskey.go) has one fingerprint, so two messages cannot share its claim.
		case leader == nil:
			if leaders != nil {
				leaders[t.claim.Key] = t
			}
			if leaders != nil && hasSecondKey {
				leaders[secondKey] = t
			}
			t.claim.Attempt = t.failures + 1
			tx.claims = tx.c.appendClaims(tx.claims, t)
		case bytes.Equal(leader.claim.Fingerprint, t.claim.Fingerprint) && !t.fromParked(): // Deleting a parked row needs its own claim.
			t.leader = leader
		default:
			tx.unclaimed.add(t.lane())
		}
	}
}

// sortParked sorts the parked messages of each lane, which are adjacent, by row. A row that was
// leased again is queued behind its successors.
func sortParked(tasks []*task) {
	for len(tasks) > 0 {
		n := 1
		for n < len(tasks) && tasks[n].lane() == tasks[0].lane() {
			n++
		}
		if tasks[0].fromParked() && tasks[0].lane() != "" {
			slices.SortStableFunc(tasks[:n], func(a, b *task) int { return cmp.Compare(a.claim.Parked.ID, b.claim.Parked.ID) })
		}
		tasks = tasks[n:]
	}
}

// hasKeyless reports whether a message without a valid key has to be parked.
func (tx *transaction[Tx]) hasKeyless() bool {
	return tx.canPark && slices.ContainsFunc(tx.tasks, func(t *task) bool { return t.keyErr != nil && t.result.kind == resultPending })
}

// shouldRun reports whether the handler is to run for t. Otherwise it sets the result, and may park
// the message.
func (tx *transaction[Tx]) shouldRun(ctx context.Context, t *task) (bool, error) {
	switch {
	case t.result.kind == resultLost, t.redriven != "", tx.blocked[t.lane()] && !tx.commitDeletesRow(t):
		return false, nil
	case t.filtered(): // It comes from the parked table, where it has no key that a later delivery could find.
		t.result = result{kind: resultDone, outcome: Filtered}
		return false, tx.parkKeepingOutcome(ctx, t, &parkRequest{state: driver.ParkedDiscarded, reason: ReasonInvalidKey, err: errFiltered})
	case t.keyErr != nil && tx.canPark:
		return false, tx.park(ctx, t, deadLetter(ReasonInvalidKey, t.keyErr))
	case t.index < 0:
		tx.withoutClaim(t)
		return false, nil
	}
	e := tx.c.entryOf(t, tx.batch.Entries())
	t.behind = e.Behind
	switch {
	case e.Gone:
		t.result.kind = resultLost
		tx.blocked.add(t.lane())
		return false, nil
	case e.Outcome == FirstAttempt && t.mustPark == nil && tx.cannotStopOriginal(t):
		return false, tx.park(ctx, t, deadLetter(ReasonPermanent, errCorrectedBehindMarker))
	case e.Outcome == FirstAttempt:
		return tx.claimed(ctx, t, e)
	case e.Outcome == Conflict:
		return false, tx.conflict(ctx, t, e.Stored)
	case e.Outcome == Replay, e.Outcome == Dead, e.Outcome == WasParked:
		return false, tx.seenBefore(ctx, t, e)
	}
	return false, &txError{stage: stageHandler, err: fmt.Errorf("inbox: the store returned a claim with the unknown outcome %q", e.Outcome)}
}

// resolveConflict turns a Conflict into a Replay if the stored row is of another delivery of
// the same event. It returns every other entry unchanged.
func (c *Consumer[Tx]) resolveConflict(t *task, e Entry) Entry {
	if e.Outcome != Conflict {
		return e
	}
	for sum := range compat.EquivalentFingerprints(t.message, c.cfg.Fingerprint) {
		if bytes.Equal(sum, e.Stored.Fingerprint) {
			e.Outcome = Replay
			break
		}
	}
	return e
}

// commitDeletesRow reports whether Commit deletes t's parked row unless it is parked again. Such a
// message needs a result even if its lane is blocked.
func (tx *transaction[Tx]) commitDeletesRow(t *task) bool {
	if t.index < 0 || !t.fromParked() {
		return false
	}
	outcome := tx.batch.Entries()[t.index].Outcome
	return outcome == Replay || outcome == Conflict
}

// withoutClaim gives a duplicate its leader's result. Any other message waits, and blocks its lane.
func (tx *transaction[Tx]) withoutClaim(t *task) {
	switch leader := t.leader; {
	case leader != nil && tx.c.bulk && leader.result.kind == resultPending && !tx.blocked[leader.lane()]:
		// The leader has yet to run, with the whole set.
	case leader != nil && t.copyLeader():
	case leader != nil, tx.unclaimed[t.lane()]:
		tx.blocked.add(t.lane())
	}
}

// copyLeader makes t a replay if its leader has succeeded, and reports whether it did.
func (t *task) copyLeader() bool {
	r := &t.leader.result
	keyNotStored := r.outcome != FirstAttempt && r.outcome != Replay
	if r.kind != resultDone || keyNotStored {
		return false
	}
	t.result = result{kind: resultDone, outcome: Replay, first: r.first, value: r.value}
	return true
}

// claimed is shouldRun for a message whose key is new.
func (tx *transaction[Tx]) claimed(ctx context.Context, t *task, e Entry) (bool, error) {
	outside := e.Behind != nil && tx.c.cfg.OnOutsideWindow != OutsideWindowProcess
	switch {
	case t.mustPark != nil && tx.canPark && (!outside || t.mustPark.reason != ReasonStored):
		return false, tx.park(ctx, t, t.mustPark)
	case t.lost():
		t.result.kind = resultLost
	case t.recalled(), tx.waiting[t.lane()] && !e.Held:
		tx.blocked.add(t.lane())
	case tx.isFull(ctx):
		tx.carryOver(t)
	case outside: // This comes before Held, because the horizon is not checked once a message is parked.
		t.result = result{kind: resultDone, outcome: OutsideWindow}
		if tx.canPark && tx.c.cfg.OnOutsideWindow != OutsideWindowSkip {
			return false, tx.parkKeepingOutcome(ctx, t, deadLetter(ReasonOutsideWindow, ErrOutsideWindow))
		}
	case !e.Held || !tx.canPark:
		if tx.c.gate.Start(tx.ticket) {
			return true, nil
		}
		tx.refused = true
		tx.carryOver(t)
	case t.fromParked():
		// If an earlier row of its lane is in this transaction, it can run in the next one.
		if !tx.hasEarlierInLane(t) {
			t.result.kind = resultBlocked
		}
		tx.blocked.add(t.lane())
	case e.Full:
		t.result.kind = resultLaneFull
		tx.blocked.add(t.lane())
	default:
		tx.waiting.add(t.lane())
		return false, tx.park(ctx, t, &parkRequest{state: driver.ParkedWaiting, reason: ReasonWaiting})
	}
	return false, nil
}

func (tx *transaction[Tx]) hasEarlierInLane(t *task) bool {
	earlier := tx.tasks[:slices.Index(tx.tasks, t)]
	return t.lane() != "" && slices.ContainsFunc(earlier, func(other *task) bool { return other.lane() == t.lane() })
}

// errParkedTwice is the error of a message that was parked without a key, if its new key belongs to
// another parked message.
var errParkedTwice = errors.New("inbox: another parked message has the same body and the newly derived key")

// seenBefore sets the result of a message that is already handled or parked.
func (tx *transaction[Tx]) seenBefore(ctx context.Context, t *task, e Entry) error {
	switch {
	case t.effectsUnknown() && tx.canPark:
		// The row may be the one that the handler committed by itself.
		return tx.park(ctx, t, t.mustPark)
	case t.fromParked() && e.Outcome != Replay:
		if tx.retryIgnoringTwin(t) {
			return nil
		}
		return tx.park(ctx, t, deadLetter(ReasonInvalidKey, errParkedTwice))
	}
	t.result = result{kind: resultDone, outcome: e.Outcome, first: e.Stored}
	if e.Stored != nil {
		t.result.value = e.Stored.Result
	}
	return tx.dropHandledRow(ctx, t)
}

// conflict applies Config.OnConflict.
func (tx *transaction[Tx]) conflict(ctx context.Context, t *task, first *Record) error {
	t.result = result{kind: resultDone, outcome: Conflict, first: first, value: first.Result}
	policy := tx.c.cfg.OnConflict
	if policy == ConflictFail {
		tx.blocked.add(t.lane())
	}
	failsRun := policy == ConflictFail && !t.fromParked()
	if !tx.canPark || policy == ConflictSkip || failsRun {
		return tx.dropHandledRow(ctx, t)
	}
	request := deadLetter(ReasonConflict, conflictOf(t, first))
	if policy == ConflictFail {
		request.state = driver.ParkedRetry // Commit would delete the row, and the message with it.
	}
	return tx.parkKeepingOutcome(ctx, t, request)
}

// parkKeepingOutcome parks a message whose result already has its outcome.
func (tx *transaction[Tx]) parkKeepingOutcome(ctx context.Context, t *task, r *parkRequest) error {
	kept := t.result
	err := tx.park(ctx, t, r)
	if t.result.kind == resultDone {
		if r.state != driver.ParkedDiscarded {
			kept.reason = t.result.reason
			kept.err = t.result.err
		}
		t.result = kept
	}
	return err
}

// carryOver leaves t, and the rest of its lane, for the next transaction.
func (tx *transaction[Tx]) carryOver(t *task) {
	t.result.carriedOver = true
	tx.blocked.add(t.lane())
}
