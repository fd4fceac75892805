package job

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
)

// This file counts duplicates in memory and saves them periodically, so that handling a
// duplicate writes nothing.
//
// Rewinding a topic gives millions of duplicates, each with another key. The log saves them as ranges of positions.
// That is correct because a partition is delivered in order and without gaps for as long as it is assigned to this
// process. So a key between two duplicates either came again too, or was first handled during this assignment, which
// its later ProcessedAt shows. A count can be off by one if the broker deletes records during the rewind, or if a
// process claims a key after it has lost the partition.

const (
	// maxRanges and maxKeys limit the memory between two reports. Further duplicates are added to a total without their
	// keys, which makes every key's count a lower bound.
	maxRanges   = 1000
	maxKeys     = 1000
	saveTimeout = 5 * time.Second
)

// ReplayLogConfig configures a ReplayLog.
type ReplayLogConfig struct {
	Env
	Store driver.ReplayRecorder
	// Interval is the time between two reports, and Retention how long the consumer keeps keys.
	Interval, Retention time.Duration
}

// ReplayLog records the duplicates of one Run. Add, AddEarlier and Save do nothing on a nil ReplayLog.
type ReplayLog struct {
	cfg ReplayLogConfig

	mu     sync.Mutex
	ranges map[assignment]*replayRange // the zero assignment has the duplicates that are only counted
	keys   map[driver.Key]*keyReplays

	failing bool // the log says that saving fails; only Save uses it
}

// assignment identifies a source partition during one period in which it is assigned to this process. lost is closed
// when that period ends.
type assignment struct {
	source string
	lost   <-chan struct{}
}

func (a assignment) isLost() bool { return primitives.IsClosed(a.lost) }

// replayRange is a range of offsets, First to Last, that a partition has delivered again. HandledTo is the latest time
// at which one of its keys was first handled, and last is when its latest duplicate arrived.
type replayRange struct {
	driver.Reread
	last    time.Time
	changed bool // since the last report
	closed  bool // further duplicates start a new range
}

// keyReplays counts the duplicates of one key that belong to no range. last is when the latest one arrived.
type keyReplays struct {
	driver.KeyReplays
	last time.Time
}

// NewReplayLog returns a ReplayLog. Call Start, and Save when the loop has stopped.
func NewReplayLog(cfg ReplayLogConfig) *ReplayLog {
	return &ReplayLog{cfg: cfg, ranges: map[assignment]*replayRange{}, keys: map[driver.Key]*keyReplays{}}
}

// Add records a duplicate of key. first is the key's row, if known. retried says that an earlier attempt of this same
// delivery may have committed that row, without getting the response to its COMMIT. Add may be called concurrently.
func (l *ReplayLog) Add(key driver.Key, d *broker.Delivery, first *driver.Record, retried bool) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// Only a record that comes again from the position at which it was handled belongs to a range. If this delivery may
	// have handled it itself, it is no duplicate. Any other duplicate is counted by key.
	switch m := d.Message; {
	case first == nil || !m.Position.Known || m.Position != first.Position || m.Source != first.Source || m.Source == "":
		l.addToKey(key, m, 1)
	case !retried:
		l.addToRange(assignment{m.Source, d.Context().Done()}, m.Position.Offset, first.ProcessedAt)
	}
}

// AddEarlier records the duplicates that arrived while the message of a key was parked. The key has just been handled, and
// its parked row is gone. AddEarlier may be called concurrently.
func (l *ReplayLog) AddEarlier(key driver.Key, count int) {
	if l == nil || count == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addToKey(key, &broker.Message{}, int64(count)) // The row does not say where they came from.
}

// addToRange extends the partition's open range to offset, or starts a new one. handled is when the key was first
// handled. The caller holds l.mu.
func (l *ReplayLog) addToRange(a assignment, offset int64, handled time.Time) {
	r := l.ranges[a]
	switch {
	case r != nil && r.closed && offset >= r.First && offset <= r.Last && !handled.After(r.HandledTo):
		return // A slow message, which the range already covers.
	case r == nil && len(l.ranges) >= maxRanges:
		l.countOnly(1)
		return
	case r == nil || r.closed:
		r = l.newRange(a)
		r.First = offset
		r.Last = offset
	}
	r.First = min(r.First, offset)
	r.Last = max(r.Last, offset)
	if handled.After(r.HandledTo) {
		r.HandledTo = handled
	}
	r.Count++
	r.last = time.Now()
	r.changed = true
}

func (l *ReplayLog) addToKey(key driver.Key, m *broker.Message, count int64) {
	k := l.keys[key]
	if k == nil {
		if len(l.keys) >= maxKeys {
			l.countOnly(count)
			return
		}
		k = &keyReplays{Tenant: key.Tenant, MessageKey: key.MessageKey}
		l.keys[key] = k
	}
	k.Count += count
	k.Source = m.Source
	k.Position = m.Position
	k.last = time.Now()
}

// countOnly adds n duplicates to the total that has neither keys nor positions. The caller holds l.mu.
func (l *ReplayLog) countOnly(n int64) {
	r := l.ranges[assignment{}]
	if r == nil || r.closed {
		r = l.newRange(assignment{})
	}
	r.Count += n
	r.last = time.Now()
	r.changed = true
}

func (l *ReplayLog) newRange(a assignment) *replayRange {
	r := &replayRange{ID: rand.Int64(), Source: a.source} //nolint:gosec // G404: no secret.
	l.ranges[a] = r
	return r
}

// Start starts a loop of owner that saves the duplicates periodically, until ctx is canceled.
func (l *ReplayLog) Start(ctx context.Context, owner *sync.WaitGroup) {
	cadence.Repeat(ctx, owner, l.cfg.Interval, func() time.Duration {
		l.Save(ctx)
		return l.cfg.Interval
	})
}

// Save saves the new duplicates, even if ctx is canceled. It does nothing during an outage, so that
// it does not delay a stop. It must not be called while the loop of Start runs.
func (l *ReplayLog) Save(ctx context.Context) {
	if l == nil || l.cfg.DatabaseIsDown() {
		return
	}
	report := l.takeReport()
	if len(report.Rereads)+len(report.Keys) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
	defer cancel()
	err := l.cfg.Store.SaveReplays(ctx, report)
	switch {
	case err == nil && l.failing:
		l.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "inbox: replays are recorded again")
	case err != nil && !l.failing:
		l.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: replays cannot be recorded: replay counts will be too low", slog.Any("error", err))
	}
	l.failing = err != nil
	if l.failing {
		l.restore(report)
	}
}

// takeReport returns what has changed since the last report. It closes the ranges that have not grown, and forgets them
// once their partition is lost.
func (l *ReplayLog) takeReport() driver.ReplayReport {
	report := driver.ReplayReport{Consumer: l.cfg.Consumer, Retention: l.cfg.Retention}
	l.mu.Lock()
	defer l.mu.Unlock()
	for a, r := range l.ranges {
		switch {
		case r.changed:
			r.changed = false
			r.Ago = time.Since(r.last)
			report.Rereads = append(report.Rereads, r.Reread)
		case a.isLost():
			delete(l.ranges, a)
		default:
			r.closed = true // Nothing is known about the positions up to the next duplicate.
		}
	}
	for _, k := range l.keys {
		k.Ago = time.Since(k.last)
		report.Keys = append(report.Keys, k.KeyReplays)
	}
	clear(l.keys)
	return report
}

// restore re-queues a report that may not have been saved. Saving a range twice is harmless. Saving
// a key's count twice would double it, so these duplicates are only added to the total, without
// their keys.
func (l *ReplayLog) restore(report driver.ReplayReport) {
	l.mu.Lock()
	defer l.mu.Unlock()
	reported := map[int64]bool{}
	for _, r := range report.Rereads {
		reported[r.ID] = true
	}
	for _, r := range l.ranges {
		r.changed = r.changed || reported[r.ID]
	}
	for _, k := range report.Keys {
		l.countOnly(k.Count)
	}
}
