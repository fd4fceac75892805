package inbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/loop/txn"
)

// This file handles a message whose key cannot be derived for now, as when a schema registry is down. Without a key
// it cannot be parked. So it waits in its lane, and a worker derives the key again before each transaction.

// isTemporary reports whether a user's function has marked its error as temporary, with Outage or Postpone.
func isTemporary(err error) bool {
	if err == nil || IsPermanent(err) {
		return false
	}
	return isOutage(err) || isPostponed(err)
}

// deriveAgain retries the key derivation for the transaction's only message, and reports whether the message can
// proceed. If not, it sets the message's result.
func (tx *transaction[Tx]) deriveAgain(ctx context.Context) bool {
	t := tx.tasks[0]
	t.start = time.Now()
	t.result = result{}
	switch {
	case t.lost():
		t.result.kind = resultLost
		return false
	case t.revoked():
		return false
	}
	var derived *task
	if t.row != nil {
		derived = tx.consumer.newParkedTask(t.row, t.delivery)
	} else {
		derived = tx.consumer.newTask(t.message, t.delivery)
	}
	if derived.awaitsKey() {
		tx.admission.attemptFailed = true
		t.result = result{kind: resultFailed, err: tx.consumer.judge(ctx, t, derived.key.err)}
		return false
	}
	tx.consumer.health.postponed.forget(t.claim.Key)
	t.claim = derived.claim
	t.key = derived.key
	t.previous = derived.previous
	t.retry.mustPark = derived.retry.mustPark
	if t.filtered() && !t.fromParked() {
		t.knownOutcome = Filtered
		t.proof = tx.consumer.drop(t, txn.Filter)
	}
	return true
}

// keyUnavailable returns the error of Process and Park for a message whose key cannot be derived for now. It leaves
// out keyfunc.ErrInvalid and ErrFilter, which callers take as final.
func keyUnavailable(keyErr error) error {
	var cause error
	delay := pause.MaxProbeDelay
	if asked, ok := errors.AsType[*retryAfterError](keyErr); ok {
		cause = asked.err
		delay = asked.after
	}
	if outage, ok := errors.AsType[*outageError](keyErr); ok {
		cause = outage
	}
	return Postpone(fmt.Errorf("derive key: %w", cause), delay)
}
