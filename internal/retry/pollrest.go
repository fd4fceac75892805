package retry

import (
	"context"
	"slices"
	"time"
)

// This file is the rule by which every poll rests when it has become expensive, as it does while a long
// transaction keeps deleted rows in an index.
//
// The cost of a poll is its duration without the time that any statement would have taken. So a distant database and
// a full pool cause no rest. The store measures its own search, because a call may also write.

const (
	// LongestRest limits a rest.
	LongestRest = 2 * time.Second
	// restFactor times the cost is the rest. Until LongestRest applies, a poll uses about 2% of one connection's time.
	restFactor = 50
	// A healthy poll costs less than freeTime, and freePerRow for each row of its result.
	freeTime   = 5 * time.Millisecond
	freePerRow = 20 * time.Microsecond
	// pingsPerTrip leaves room for a network's jitter.
	pingsPerTrip = 2
	// slowPolls in a row are needed, because a single one may only have been unlucky.
	slowPolls = 3

	// pingValidity is how long a ping can explain slow polls, so that a distant database gets few of them.
	pingValidity = 10 * time.Second
	pingTimeout  = 5 * time.Second
)

// Poll is a store's measurement of one search.
type Poll struct {
	Took time.Duration
	// RoundTrips is at least the number that the search has made, and Rows the size of its result.
	RoundTrips, Rows int
	// Ping sends a statement that costs the server nothing.
	Ping func(ctx context.Context) error
}

// PollPacer computes the rests of one kind of poll. The zero value is ready. It is not safe for concurrent use.
type PollPacer struct {
	last     Poll                     // zero if the store has not recorded the last poll
	excess   [slowPolls]time.Duration // of the latest polls over their free time, newest first
	ping     time.Duration            // the fastest since pingedAt
	pingedAt time.Time
}

// Record takes a store's measurement of the last poll. It does nothing if p is nil.
func (p *PollPacer) Record(poll Poll) {
	if p != nil {
		p.last = poll
	}
}

// Rest returns how long to wait after the last poll, up to LongestRest. It is zero if the store has recorded none. After
// slow polls it may ping the database.
func (p *PollPacer) Rest(ctx context.Context) time.Duration {
	poll := p.last
	p.last = Poll{}
	if poll.Ping == nil {
		return 0
	}
	copy(p.excess[1:], p.excess[:])
	p.excess[0] = poll.Took - freeTime - time.Duration(poll.Rows)*freePerRow
	cost := func(ping time.Duration) time.Duration {
		return slices.Min(p.excess[:]) - pingsPerTrip*time.Duration(poll.RoundTrips)*ping
	}
	if time.Since(p.pingedAt) > pingValidity {
		p.ping = 0
	}
	if cost(p.ping) <= 0 {
		return 0
	}
	// Only a new ping shows whether every statement is slow at the moment.
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	started := time.Now()
	if poll.Ping(ctx) != nil {
		return 0 // The next poll reports an outage.
	}
	ping := time.Since(started)
	if p.ping == 0 || ping < p.ping {
		p.ping = ping
		p.pingedAt = started
	}
	return min(restFactor*max(cost(ping), 0), LongestRest)
}
