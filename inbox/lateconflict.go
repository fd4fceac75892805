package inbox

import (
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/driver"
)

// The duplicate of a handled event is a conflict if another event has reused its expired key. A retry would run it again, once the
// new row has expired too or is overridden in a key change. By then the horizon may have passed every conflict, so the loop checks it on
// arrival and notes the result in the parked message. The reason stays "conflict", which keeps it out of a retry of all dead letters.
// A check at a retry is noted in the same way, so that the next retry still knows the message as a conflict.

// headerBehindHorizon is on a conflict that the loop has found behind the horizon. It is a stored format.
const headerBehindHorizon = "ackafter-behind-horizon"

func wasBehindHorizon(m *broker.Message) bool {
	_, found := m.Headers.Get(headerBehindHorizon)
	return found
}

// noteLateConflict adds headerBehindHorizon to p, the row that parks t, if t is a conflict behind the horizon. Only a dead letter
// gets it, because under ConflictFail a conflict has to stay due and block its lane.
func (t *task) noteLateConflict(p *driver.Parked) {
	wasConflict := t.fromParked() && t.row.Reason == ReasonConflict
	isConflict := p.Reason == ReasonConflict || wasConflict
	isLate := isConflict && t.behind != nil
	if !isLate || p.State != driver.ParkedDead || wasBehindHorizon(p.Message) {
		return
	}
	p.Message = withHeader(p.Message, headerBehindHorizon, "true")
	p.NewHeaders = p.Message.Headers
}

// isLateConflict reports whether row is a conflict that must become a dead letter outside the window, rather than run.
func (c *Consumer[Tx]) isLateConflict(row *driver.ParkedRecord) bool {
	isUnreviewed := row.Reason == ReasonConflict || needsKey(row) // A retry can give a conflict an invalid key, see errParkedTwice.
	return isUnreviewed && wasBehindHorizon(row.Message) && c.cfg.OnOutsideWindow != OutsideWindowProcess
}

// isReviewedConflict reports whether an operator has retried row as a conflict, and again when it was outside the window.
func isReviewedConflict(row *driver.ParkedRecord) bool {
	return wasReviewed(row) && wasBehindHorizon(row.Message)
}

// conflictMayHaveRun reports whether the parked t is a conflict that needs the horizon check now. Releases up to 0.4.0 and
// their stores make none on arrival, so a missing headerBehindHorizon proves nothing.
func (c *Consumer[Tx]) conflictMayHaveRun(t *task) bool {
	if t.row.Reason != ReasonConflict {
		return false
	}
	// Such a duplicate arrives at least a window after its event. Half of that is left for clock skew.
	arrivedOnTime := t.claim.EventTime.After(t.row.ParkedAt.Add(-c.cfg.Retention / 2))
	redriven := headerNumber(t.message, HeaderRedrives) > 0 // Brokers move whole queues, so no operator has chosen it.
	return redriven || !arrivedOnTime
}
