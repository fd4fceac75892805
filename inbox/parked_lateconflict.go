package inbox

import (
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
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

// isReviewedConflict reports whether an operator has retried row as a conflict, and again when it was outside the window.
func isReviewedConflict(row *driver.ParkedRecord) bool {
	return wasReviewed(row) && wasBehindHorizon(row.Message)
}
