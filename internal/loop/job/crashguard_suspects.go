package job

import (
	"slices"
	"time"
)

// This file decides which messages may have been running at a crash. Each of them costs two further commits, so after a
// single crash their number must not grow with the backlog. The type CrashGuard is declared in crashguard.go.

const (
	// suspectFor is how long after a crash a delivery can be a suspect.
	suspectFor = time.Hour
	// crashLoop is the number of recent crashes from which every message that is old enough is a suspect.
	crashLoop = 3
)

// suspicion is what a CrashGuard remembers of the messages since the last crash.
type suspicion struct {
	marked map[string]int // counts the marked messages of each partition
	oldest []time.Time    // the earliest times of the other marked messages, ascending
	// passedOver says that a message has run without a mark, although it is old enough to have caused the crash. The
	// records of the crashes are then kept, so that a later Run can tell that they repeat.
	passedOver bool
}

// comesInOrder reports whether the messages that were running at a crash come back before all later ones of m's source.
func (m *GuardedMessage) comesInOrder() bool { return m.InLog && m.Claim.Parked.ID == 0 }

// Suspects reports whether the message may have been running at a crash.
func (g *CrashGuard) Suspects(m GuardedMessage) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case m.Marks.marked:
		return true
	// There was no recent crash, or this is the message's first delivery.
	case g.lastCrash.IsZero(), m.Deliveries == 1, time.Since(g.lastCrash) > suspectFor:
		return false
	case m.Deliveries > 1:
		return true
	// The broker does not count deliveries. The messages that were running at the crash are among the first unhandled
	// ones of their partition.
	case m.comesInOrder():
		return g.seen.marked[m.Claim.Source] < g.suspectLimit()
	// The message is newer than the crash. A time in the future proves nothing, because its clock is wrong.
	case m.Created.After(g.lastCrash) && !m.Created.After(time.Now()):
		return false
	}
	// The message comes back when its lease or its ack deadline has ended, after any number of others. But queues and
	// tables deliver old messages first, so it is usually among the oldest. That can be wrong, as for a timer, in a
	// backlog of jobs, or without times. The crashes then repeat, until all messages are suspects.
	limit := g.suspectLimit()
	if len(g.dead) >= crashLoop || len(g.seen.oldest) < limit || m.Created.Before(g.seen.oldest[limit-1]) {
		return true
	}
	g.seen.passedOver = true
	return false
}

// suspectLimit returns how many of the first or oldest messages are suspects. It grows if crashes repeat. The caller
// holds g.mu.
func (g *CrashGuard) suspectLimit() int {
	limit := 2 * g.cfg.Workers
	if len(g.dead) > 1 {
		limit *= len(g.dead) * g.cfg.BatchSize
	}
	return limit
}

// noteMarked counts a suspect that has got its first mark in this process.
func (g *CrashGuard) noteMarked(m *GuardedMessage) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.comesInOrder() {
		g.seen.marked[m.Claim.Source]++
		return
	}
	i, _ := slices.BinarySearchFunc(g.seen.oldest, m.Created, time.Time.Compare)
	oldest := slices.Insert(g.seen.oldest, i, m.Created)
	g.seen.oldest = oldest[:min(len(oldest), g.suspectLimit())]
}
