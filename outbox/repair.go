package outbox

import (
	"cmp"
	"crypto/rand"
	"slices"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
)

// This file limits what a handler sends during a repair, in which an operator runs handled messages again (see
// docs/replay.md). The first run has already added its messages, so the second may send only to the destinations that
// the operator has named. Outside a repair, these functions leave the rows as they are.

// resend returns the rows to store. In a repair, it keeps only those whose destination the operator has named, and
// marks them as resent.
func resend(rows []driver.OutboxRecord, from handling.Cause) []driver.OutboxRecord {
	rerun := from.Run.Rerun()
	if rerun == nil {
		return rows
	}
	rows = slices.DeleteFunc(rows, func(row driver.OutboxRecord) bool { return !rerun.Allows(row.Destination) })
	for i := range rows {
		markResent(&rows[i])
	}
	return rows
}

// reschedule reports whether a timer or a scheduled message is to be passed to the store, and may change the row. In a
// repair, the result is true only for a destination that the operator has named. The row then only replaces the content
// of the one that the first run has left (ReviseOnly). But if an operator has undone the key, which deletes its timers
// and scheduled messages, the row is added again (AddIfMissing). So is one that the take-back of a pipeline has
// canceled, for any destination.
func reschedule(row *driver.OutboxRecord, from handling.Cause) bool {
	timer := handling.Timer{ID: row.Message.ID}
	if row.TimerID != "" {
		timer = handling.Timer{Destination: row.Destination, ID: row.TimerID}
	}
	rerun := from.Run.Rerun()
	if rerun == nil {
		from.Run.NoteSet(timer) // A take-back, which reverses the first run, may set a timer again that it has canceled.
		return true
	}
	if slices.Contains(rerun.Restores, timer) {
		row.Mode = driver.AddIfMissing
		return true
	}
	isAllowed := rerun.Allows(row.Destination)
	if isAllowed && rerun.WasUndone { // The first run's message may have been sent before the undo.
		row.Mode = driver.AddIfMissing
		markResent(row)
		return true
	}
	rerun.ReliesOn(timer, row.Destination) // This fails the run if the timer would be lost.
	row.Mode = driver.ReviseOnly
	row.MessageKey = cmp.Or(rerun.MessageKey, row.MessageKey) // The store finds the waiting row by the key of the first run.
	return isAllowed
}

// checkEarlierID returns an error if, in a repair, Schedule cannot return the same id as in the handler's first run.
// isRandom says that the row's id is neither derived nor chosen by the caller. The id does not matter if the row is
// added again after an undo.
func checkEarlierID(row *driver.OutboxRecord, isRandom bool, from handling.Cause) error {
	rerun := from.Run.Rerun()
	if rerun == nil || rerun.WasUndone && rerun.Allows(row.Destination) {
		return nil
	}
	return rerun.Reschedules(row.Destination, row.Message.ID, isRandom)
}

// mayCancel reports whether a Cancel takes effect, which it does not in a repair. An empty destination stands for all.
func mayCancel(destination string, from handling.Cause) bool {
	rerun := from.Run.Rerun()
	if rerun != nil {
		rerun.Allows(destination) // This records the destination, so that the operator is told about it too.
	}
	return rerun == nil
}

// markResent marks a row as sent by a repair, and gives it a new deduplication id.
func markResent(row *driver.OutboxRecord) {
	headers := append(handling.WithoutHeaders(row.Message.Headers, headerDeduplication),
		broker.Header{Name: handling.HeaderResent, Value: []byte("true")},
		broker.Header{Name: headerDeduplication, Value: []byte(rand.Text())}) // SQS FIFO would drop a correction that had the original's id.
	if _, isJob := driver.JobOf(row.Destination); isJob {
		headers = append(headers, broker.Header{Name: HeaderID, Value: []byte(driver.ResentJobID)})
	}
	row.Message.Headers = headers
}
