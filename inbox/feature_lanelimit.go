package inbox

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

// A message whose lane is full tries again with these delays.
const (
	laneFullDelay    = time.Second
	laneFullMaxDelay = 5 * time.Second
)

const (
	// The store counts a lane in every claim if one of its limits is at most this low.
	exactWaiting      = 1000
	exactWaitingBytes = 16 << 20
	// countsPerLimit is how often a lane with higher limits is counted while it grows from empty to
	// full.
	countsPerLimit = 16
	// maxWatchedLanes bounds the memory of a laneLimit. A lane that it forgets is counted again.
	maxWatchedLanes = 10_000
)

// laneLimit decides when a claim checks Parking.MaxWaiting and MaxWaitingBytes. That check reads all
// waiting rows of a lane, so it must be rare for a long one. It is safe for concurrent use.
type laneLimit struct {
	parking *Parking

	mu     sync.Mutex
	left   map[string]allowance // of the lanes in which this Run has parked a waiting message
	logged map[string]time.Time // when a lane was last logged as full
}

// allowance is what may be parked in a lane before it is counted again.
type allowance struct {
	messages int
	bytes    int64
}

// exact reports whether every claim checks the limits.
func (l *laneLimit) exact() bool {
	p := l.parking
	fewMessages := p.MaxWaiting > 0 && p.MaxWaiting <= exactWaiting
	fewBytes := p.MaxWaitingBytes > 0 && p.MaxWaitingBytes <= exactWaitingBytes
	return fewMessages || fewBytes
}

// due reports whether the lane of one of the tasks has used up its allowance.
func (l *laneLimit) due(tasks []*task) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.left) > 0 && slices.ContainsFunc(tasks, func(t *task) bool {
		left, watched := l.left[t.claim.Lane]
		return watched && !t.fromParked() && (left.messages < 0 || left.bytes < 0)
	})
}

// committed records the results of a transaction. counted says that it has checked the limits.
func (l *laneLimit) committed(tasks []*task, counted bool) {
	if l.exact() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range tasks {
		lane := t.claim.Lane
		switch {
		case t.fromParked():
		case t.result.kind == resultLaneFull:
			l.set(lane, allowance{messages: -1})
		case t.result.reason == ReasonWaiting:
			left := l.left[lane] // It is zero for a lane that another process may have filled.
			if counted {
				left = allowance{l.parking.MaxWaiting / countsPerLimit, l.parking.MaxWaitingBytes / countsPerLimit}
			}
			if l.parking.MaxWaiting > 0 {
				left.messages--
			}
			if l.parking.MaxWaitingBytes > 0 {
				left.bytes -= int64(len(t.message.Body))
			}
			l.set(lane, left)
		case t.result.ran:
			delete(l.left, lane)
		}
	}
}

// set stores a lane's allowance. The caller holds l.mu.
func (l *laneLimit) set(lane string, left allowance) {
	if l.left == nil || len(l.left) > maxWatchedLanes {
		l.left = map[string]allowance{}
	}
	l.left[lane] = left
}

// shouldLog limits the warnings about a full lane to one a minute.
func (l *laneLimit) shouldLog(lane string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at, ok := l.logged[lane]; ok && time.Since(at) < time.Minute {
		return false
	}
	if l.logged == nil {
		l.logged = map[string]time.Time{}
	}
	maps.DeleteFunc(l.logged, func(_ string, at time.Time) bool { return time.Since(at) >= time.Minute })
	l.logged[lane] = time.Now()
	return true
}

// waitForRoom keeps a message in memory until its lane in the parked table has room.
func (r *runner[Tx]) waitForRoom(ctx context.Context, it *item) {
	t := it.Value
	t.retry.laneFull++
	it.Keep = true
	it.Alone = true
	it.Full = true
	it.Delay = retry.Delay(t.retry.laneFull, laneFullDelay, laneFullMaxDelay)
	if r.laneLimit.shouldLog(t.claim.Lane) {
		r.consumer.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "inbox: the limit of messages waiting behind a parked one is reached; their lane is blocked",
			append(r.consumer.attrs(t), slog.String("lane", t.claim.Lane))...)
	}
}
