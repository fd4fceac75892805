package lanehold

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// Releaser releases the held rows of one consumer: parked rows that are delayed until no earlier handler of their lane
// can be running (see the package comment). Several processes may do so at once. One Releaser must not be used
// concurrently.
type Releaser struct {
	Store    driver.LaneHolds
	Consumer string
	// Patience is how long a row waits for the report of an instance. After that, the Releaser reads the database
	// server's list of open transactions instead.
	Patience time.Duration
	// Report, if set, stores this process's own report. now is the database's time, from after the rows were read.
	Report func(ctx context.Context, now time.Time) error

	seen   map[driver.HeldRow]time.Time // the database's time after each row was first read
	server serverList
	pacer  retry.PollPacer
}

// Round is the result of Releaser.Release.
type Round struct {
	// Held are the rows that still wait.
	Held []driver.HeldRow
	// New reports that a row was seen for the first time, and Gone that one is no longer held.
	New, Gone bool
	// Instances is how many instances may be running a handler.
	Instances int
}

// Release releases the rows whose lanes are free now. It does not wait for any.
func (r *Releaser) Release(ctx context.Context) (Round, error) {
	rows, err := r.Store.Held(ctx, r.Consumer, &r.pacer)
	if err != nil {
		return Round{}, err
	}
	if len(rows) == 0 {
		return r.note(nil, time.Time{}), nil
	}
	ctx = cadence.Urgent(ctx)
	now, err := r.Store.Now(ctx)
	if err != nil {
		return Round{}, err
	}
	round := r.note(rows, now)
	if r.Report != nil {
		if err := r.Report(ctx, now); err != nil {
			return Round{}, err
		}
	}
	f, err := readFleet(ctx, r.Store, r.Consumer, now)
	if err != nil {
		return Round{}, err
	}
	// If an instance does not report, the server's list of open transactions has to show that its handlers have ended.
	if silent := r.silent(f, now); len(silent) > 0 {
		r.server.read(ctx, r.Store, r.Consumer, silent, now, f.longest())
	}
	round.Instances = len(f)
	var free []driver.HeldRow
	for _, row := range rows {
		if r.isAwaited(row, f) {
			round.Held = append(round.Held, row)
		} else {
			free = append(free, row)
		}
	}
	if len(free) == 0 {
		return round, nil
	}
	round.Gone = true
	return round, r.Store.Release(ctx, free)
}

// note records in r.seen when each row was first read, and forgets the rows that are no longer held. It sets New and
// Gone in its result.
func (r *Releaser) note(rows []driver.HeldRow, now time.Time) (round Round) {
	seen := make(map[driver.HeldRow]time.Time, len(rows))
	kept := 0
	for _, row := range rows {
		at, isKnown := r.seen[row]
		if isKnown {
			kept++
		} else {
			at = now
		}
		seen[row] = at
	}
	round.New = kept < len(rows)
	round.Gone = kept < len(r.seen)
	r.seen = seen
	return round
}

// silent returns the instances that have not reported since some row was first seen, although that was at least
// r.Patience ago.
func (r *Releaser) silent(f fleet, now time.Time) (silent fleet) {
	var latest time.Time
	for _, at := range r.seen {
		if at.After(latest) && now.Sub(at) >= r.Patience {
			latest = at
		}
	}
	for i := range f {
		if f[i].Running.Time().Before(latest) {
			silent = append(silent, f[i])
		}
	}
	return silent
}

// isAwaited reports whether the row must stay held, because an instance may be running a handler of its lane that began
// before the row was visible.
func (r *Releaser) isAwaited(row driver.HeldRow, f fleet) bool {
	seen := r.seen[row]
	for i := range f {
		// Each of these is a time at or after which all running handlers of the lane have begun. One of them is enough
		// to clear the instance.
		byReport := f[i].Running.Since(row.Lane)
		byServer := r.server.since(f[i].Leases)
		if byReport.Before(seen) && byServer.Before(seen) {
			return true
		}
	}
	return false
}
