package inbox

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// This file turns a row of the parked table, where messages wait for a retry, back into a task that a worker can run.

// errShortKey is the error of a parked message whose long key cannot be derived again.
var errShortKey = errors.New("inbox: the message's key is stored in a short form, and the key function gives another one now")

// newParkedTask returns the task for a parked row. It uses the row's stored key and fingerprint, because the key
// function may have changed since. For a message that was parked without a key, it applies the filter and the key
// function again.
func (dv *deriver) newParkedTask(row *driver.ParkedRecord, d *broker.Delivery) *task {
	m := row.Message
	if _, isJob := driver.JobOf(m.Source); isJob && needsKey(row) { // Release 0.9.0 may have parked a resent job.
		m.Headers = slices.DeleteFunc(m.Headers, func(h broker.Header) bool {
			return h.Name == handling.HeaderID && string(h.Value) == driver.ResentJobID
		})
	}
	t := &task{message: m, delivery: d, row: row, retry: retryState{failures: row.Attempts}}
	if row.Reason == ReasonPostponed {
		t.retry.postponedAt = row.ParkedAt
		t.retry.waitIsLogged = true
	}
	// Derive everything again if the row has no key, or lacks the message's real fingerprint. The latter is so for a
	// dead letter that its sender had resent; see noteResent.
	if needsKey(row) || column.IsResentFingerprint(row.Fingerprint) {
		var err error
		t.claim, err = dv.derive(m)
		t.key = statusOf(err)
		if t.hasKey() {
			dv.rekeyParked(t, row)
		}
	} else {
		t.claim = dv.newClaim(m)
		t.claim.Key = row.Key
		t.claim.Fingerprint = row.Fingerprint
		t.claim.EventTime = timestamp.OrZero(row.EventTime)
		if t.claim.EventTime.IsZero() && dv.cfg.EventTime != nil {
			// The row was parked before Config.EventTime was set. If no time can be derived, the message runs without one.
			_ = protect(func() (err error) {
				t.claim.EventTime, err = dv.eventTime(m)
				return err
			})
		}
		// During a change of the key function, rekeyParked derives both keys. Otherwise a long key has to be derived
		// here. column.Key(k) differs from k if k is the shortened form of such a key.
		if rekeyed := dv.rekeyParked(t, row); !rekeyed && !t.awaitsKey() && column.Key(row.MessageKey) != row.MessageKey {
			// The row has only a hash of the key, but the handler must get the same key each time.
			full, err := dv.messageKey(m)
			keyHasChanged := full != row.MessageKey && column.Stored(full) != row.MessageKey
			switch {
			case err != nil:
				t.key = statusOf(fmt.Errorf("inbox: derive key: %w", err))
			case keyHasChanged && !wasReviewed(row):
				t.key = statusOf(errShortKey)
			default:
				t.claim.MessageKey = full
			}
		}
		if isCorrected(m) && !t.awaitsKey() {
			dv.checkCorrected(t, row)
		}
	}
	if isCorrected(m) {
		// An operator has replaced the body. The key's row records that with a label in its worker column.
		t.claim.Worker = column.WithCorrected(t.claim.Worker)
	}
	t.claim.Lane = row.Lane
	t.claim.Parked = row.Lease
	// The row belongs to a repair, which runs a handled key again on purpose. So the checks below do not apply.
	if row.Reason == driver.ReasonRepair && t.inReplayRow() {
		t.claim.Repair = string(t.replayID())
		t.retry.alone = true
		return t
	}
	t.claim.IsResent = t.claim.IsResent && row.Reason != ReasonResent // With that reason, an operator has retried the message, so it may run.
	// An operator's retry also lets a pipeline run a key that has made external calls and has expired since.
	t.claim.RunExpired = row.Reason == ReasonKeyExpired
	// A duplicate may have run while the message was parked, and its key may have been purged since. Depending on that
	// risk, the claim checks how far the purge has got (CheckHorizon), or the message goes to an operator.
	needed := precautionFor(dv.historyOf(t))
	t.claim.CheckHorizon = needed != claimOnly
	if needed == askOperator {
		t.retry.mustPark = deadLetter(ReasonOutsideWindow, ErrOutsideWindow)
	}
	return t
}

// wasReviewed reports whether row was a dead letter because its message may have been handled before. Such a row runs
// only after an operator has retried it.
func wasReviewed(row *driver.ParkedRecord) bool {
	return row.Reason == ReasonOutsideWindow || row.Reason == ReasonKeyExpired
}

// isReviewedConflict reports whether an operator has retried row twice: first as a conflict, and again after that retry
// had made it a dead letter outside the window.
func isReviewedConflict(row *driver.ParkedRecord) bool {
	return wasReviewed(row) && wasBehindHorizon(row.Message)
}

// needsKey reports whether a message was parked for lack of a usable key.
func needsKey(row *driver.ParkedRecord) bool {
	return row.Reason == ReasonInvalidKey || column.IsKeyless(row.MessageKey)
}

var errCorrectedKey = errors.New("inbox: the corrected body has another key or tenant: correct it again, or publish it as a new message")

// checkCorrected checks a message whose body an operator has replaced. If the new body has another key or tenant than
// the row, the message becomes a dead letter again. Otherwise it would run under the row's key, its own key would not
// be stored, and its event could run a second time.
func (dv *deriver) checkCorrected(t *task, row *driver.ParkedRecord) {
	own, err := dv.derive(row.Message)
	if isTemporary(err) {
		t.key = statusOf(err)
		return
	}
	sameKey := column.Key(own.MessageKey) == row.MessageKey || t.previous != nil // rekeyParked has compared both keys.
	if own.Tenant != row.Tenant || !sameKey {
		t.key = keyStatus{}
		t.retry.mustPark = deadLetter(ReasonPermanent, errCorrectedKey)
	}
}

// historyOf collects the facts that show whether a parked message may have run already; see mayhaverun.go. The keys of
// t must have been derived.
func (dv *deriver) historyOf(t *task) parkedHistory {
	// A duplicate whose key has expired arrives at least Config.Retention after its event. A message counts as on time
	// only within half of that, which leaves the other half for clock skew.
	oldestOnTime := t.row.ParkedAt.Add(-dv.cfg.Retention / 2)
	missingSince, lacksAlias := aliasMissingSince(t.message)
	return parkedHistory{
		reason:                 t.row.Reason,
		name:                   nameOfRow(t.row),
		claimsPreviousKey:      t.previous != nil,
		runsOutsideWindow:      dv.cfg.OnOutsideWindow == OutsideWindowProcess,
		aliasMissingForAWindow: t.hasKey() && lacksAlias && time.Since(missingSince) > dv.cfg.Retention,
		suspected:              isSuspected(t.message),
		foundBehindHorizon:     wasBehindHorizon(t.message),
		arrivedOnTime:          t.claim.EventTime.After(oldestOnTime),
		redriven:               headerNumber(t.message, HeaderRedrives) > 0,
	}
}

// nameOfRow returns what the row has in its key column: the key, a hash of a long key, or a generated name.
func nameOfRow(row *driver.ParkedRecord) rowName {
	switch {
	case column.IsKeyless(row.MessageKey):
		return nameIsKeyless
	case column.Key(row.MessageKey) != row.MessageKey:
		return nameIsHashOfLongKey
	}
	return nameIsKey
}
