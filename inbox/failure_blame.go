package inbox

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// A broken connection, a full disk or a deadlock is usually caused by the database, and must not use
// a message's attempts. But a message can cause each of them on every run, and must not stop the
// consumer for ever. So the loop collects evidence while the message runs alone:
//
//   - If the claim finds the database unavailable, the loop pauses and probes.
//   - If the message loses a deadlock or a serialization conflict while others succeed, it is retried.
//   - If several messages fail and none succeeds, or the database is out of resources, the loop pauses.
//   - If several messages lack a resource of the database while others succeed, they are postponed; see failure_shortage.go.
//   - If the message fails in another way while others succeed, deadlocks while none succeeds, or is the
//     only one that fails, that is evidence against it.
//   - If the handler's timeout has closed the connection, it uses an attempt, unless a probe fails too.
const (
	// maxOwnFailures is how many failures with evidence against the message make it the cause.
	maxOwnFailures = 5
	// Without such evidence, the message is blamed after maxOutageFailures failures that span at
	// least maxOutageTime.
	maxOutageFailures = 20
	maxOutageTime     = 10 * time.Minute
	// maxSuspectRows limits the suspicions that are kept for parked rows.
	maxSuspectRows = 10_000
)

type blame int

const (
	blameNobody   blame = iota // undecided: retry without using an attempt
	blameDatabase              // pause the loop
	blameMessage               // use an attempt
)

// evidence describes one ambiguous failure.
type evidence struct {
	now         time.Time
	successes   int64 // of all messages of this Run so far
	onlySuspect bool  // no other message has failed like this since the last success
	claimed     bool  // the claim succeeded
	contention  bool  // a deadlock, serialization failure or lock timeout
	lostRace    bool  // a deadlock or serialization failure
	exhausted   bool  // the database says that it is out of disk, memory or connections
}

// suspicion is a message's history of ambiguous failures.
type suspicion struct {
	failures  int   // with evidence against the message
	successes int64 // evidence.successes at the last failure

	unattributed int // without such evidence
	outageSince  time.Time
}

func (s *suspicion) any() bool { return s.failures+s.unattributed > 0 }

// note adds a failure and says what has caused it.
func (s *suspicion) note(e evidence) blame {
	othersSucceeded := e.successes != s.successes
	s.successes = e.successes
	// Handlers that compete for the same rows often lose several times in a row. If other messages
	// have succeeded meanwhile, that is ordinary contention and no evidence against this message.
	lostToOthers := e.lostRace && othersSucceeded
	failsAlone := e.claimed && e.onlySuspect && !e.exhausted
	own := s.failures == 0 || othersSucceeded || e.contention || failsAlone
	switch {
	case s.failures >= maxOwnFailures:
	case own && !lostToOthers:
		s.failures++
		if s.failures < maxOwnFailures {
			return blameNobody
		}
	default:
		s.unattributed++
		if s.unattributed == 1 {
			s.outageSince = e.now
		}
		undecided := s.unattributed < maxOutageFailures || e.now.Sub(s.outageSince) < maxOutageTime
		if undecided && lostToOthers {
			return blameNobody
		}
		if undecided {
			return blameDatabase
		}
		s.failures = maxOwnFailures
	}
	return blameMessage
}

// blameTracker collects the evidence that involves all messages of a Run. It is safe for concurrent
// use.
type blameTracker struct {
	successes atomic.Int64

	mu       sync.Mutex
	suspects map[*task]bool // failed ambiguously since the last success
	// rows keeps the suspicions of parked messages between their leases, which are shorter than
	// maxOutageTime.
	rows map[int64]suspicion
}

// suspect records an ambiguous failure. It reports whether t is the only suspect.
func (b *blameTracker) suspect(t *task) (successes int64, only bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.suspects == nil {
		b.suspects = map[*task]bool{}
	}
	maps.DeleteFunc(b.suspects, func(other *task, _ bool) bool { return other.lost() })
	b.suspects[t] = true
	return b.successes.Load(), len(b.suspects) == 1
}

// committed records a message that is done. It is a success if it shows that the database accepts
// writes, which a duplicate or a parked suspect does not.
func (b *blameTracker) committed(t *task) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.suspects, t)
	outcome := t.result.outcome
	unsuspectedWrite := outcome != Replay && !t.retry.suspicion.any()
	if outcome == FirstAttempt || unsuspectedWrite {
		b.successes.Add(1)
		clear(b.suspects)
	}
}

func (b *blameTracker) forget(t *task) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.suspects, t)
}

func (b *blameTracker) ofRow(id int64) suspicion {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.rows[id]
}

// saveRow keeps the suspicion of a message from the parked table until the message is finished.
func (b *blameTracker) saveRow(t *task, finished bool) {
	if !t.retry.suspicion.any() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if finished {
		delete(b.rows, t.claim.Parked.ID)
		return
	}
	if b.rows == nil || len(b.rows) >= maxSuspectRows {
		b.rows = map[int64]suspicion{}
	}
	b.rows[t.claim.Parked.ID] = t.retry.suspicion
}
