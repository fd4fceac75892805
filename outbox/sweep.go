package outbox

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// sweepRestPerRow is the time from a sweep's end to its next start, for each row that it has read. So repeated sweeps
// read about 3,000 rows a second, however long the backlog is.
const sweepRestPerRow = 300 * time.Microsecond

// sweep reads through all rows of a destination to learn which lanes have any, and then follows the new rows. A scan
// lists only the oldest rows, which may all be in one lane.
//
// Transactions do not commit in the order of their ids, so a sweep can pass an id before its row is visible. It finds
// such a row later, because it reads the recent rows again, and now and then starts over. The zero value is ready.
type sweep struct {
	cursor    int64     // the id of the last row that was read
	isAtEnd   bool      // the last page has reached the end of the table
	rows      int       // how many rows were read from the start to the end
	restartAt time.Time // zero until the end is first reached after a start
	rewoundAt time.Time
	ends      [2]int64 // the cursor at the last two rewinds, the older one first
}

// advance reads the next page, and passes its rows to visit. It stops after a row for which visit returns false.
func (w *sweep) advance(ctx context.Context, r *relay, destination string, visit func(driver.OutboxEntry) bool) error {
	var rows []driver.OutboxEntry
	err := r.call(ctx, destination, func(ctx context.Context) (err error) {
		rows, err = r.store.SweepOutbox(ctx, destination, w.cursor, scanLimit)
		return err
	})
	if err != nil {
		return err
	}
	for _, row := range rows {
		w.cursor = row.ID
		w.rows++
		if !visit(row) {
			return nil
		}
	}
	w.isAtEnd = len(rows) < scanLimit
	if w.isAtEnd && w.restartAt.IsZero() {
		w.restartAt = time.Now().Add(time.Duration(w.rows) * sweepRestPerRow)
		w.ends = [2]int64{w.cursor, w.cursor}
	}
	return nil
}

// rewind makes a sweep that has reached the end go back: to its start if that is due, and otherwise to where it was two
// rewinds ago. It does so at most once in maxPassTime.
func (w *sweep) rewind() {
	if time.Since(w.rewoundAt) < maxPassTime {
		return
	}
	w.rewoundAt = time.Now()
	switch {
	case w.restartAt.IsZero():
	case time.Now().After(w.restartAt):
		*w = sweep{rewoundAt: w.rewoundAt}
	default:
		w.cursor, w.ends = w.ends[0], [2]int64{w.ends[1], w.cursor}
		w.isAtEnd = false
	}
}
