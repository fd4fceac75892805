package lanehold

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/intake"
)

const (
	listTimeout = 10 * time.Second
	// leaseRest times the duration of Store.LeasedKeys is the least time until its next call.
	leaseRest = 5
)

// serverList follows the server's open transactions, on behalf of the instances that do not report. It cannot tell
// whose they are, so it also waits for other consumers.
type serverList struct {
	writers, leases openList
	denied          bool
	restUntil       time.Time
}

// since returns a time before which no running handler has passed its claim.
func (s *serverList) since(leases bool) time.Time {
	if leases {
		return s.leases.since
	}
	return s.writers.since
}

// read updates the lists. now is the database's time before the call. After an error, the rows merely wait longer.
func (s *serverList) read(ctx context.Context, store driver.LaneHolds, consumer string, silent fleet, now time.Time, longest time.Duration) {
	if s.denied {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	names, err := store.Writers(ctx)
	if err != nil {
		s.denied = errors.Is(err, errors.ErrUnsupported)
		return
	}
	s.writers.update(names, now, longest)

	hasPipeline := slices.ContainsFunc(silent, func(r intake.Report) bool { return r.Leases })
	start := time.Now()
	if !hasPipeline || start.Before(s.restUntil) {
		return
	}
	if names, err = store.LeasedKeys(ctx, consumer); err == nil {
		s.leases.update(names, s.writers.since, longest) // A lease is visible only after its transaction.
	}
	s.restUntil = time.Now().Add(leaseRest * time.Since(start))
}

// openList follows things that begin and end, from a series of lists.
type openList struct {
	open   map[string]openEntry
	listed time.Time // the argument of the last update
	// since is a time before which nothing has begun that is still open.
	since time.Time
}

type openEntry struct {
	absent time.Time // when it had not begun
	seen   time.Time // by this process's clock
}

// update takes a list that has all that began before at and is still open. It ignores what has been open for longer than a handler can be.
func (l *openList) update(names []string, at time.Time, longest time.Duration) {
	open := make(map[string]openEntry, len(names))
	l.since = at
	for _, name := range names {
		e, isKnown := l.open[name]
		if !isKnown {
			e = openEntry{absent: l.listed, seen: time.Now()}
		}
		open[name] = e
		isNoHandler := longest > 0 && time.Since(e.seen) > longest
		if !isNoHandler && e.absent.Before(l.since) {
			l.since = e.absent
		}
	}
	l.open = open
	l.listed = at
}
