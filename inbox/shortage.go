package inbox

import (
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// A database can be out of a resource for only some handlers, as when one table's tablespace is full. The other messages
// then succeed, which is normally evidence against the failing ones. So if several messages fail for lack of a
// resource, they are postponed: they use no attempt, and leave the workers and MaxInFlight to the others. A message
// that fails alone may be the cause itself, and is left to the rules in blame.go.
const (
	// shortageMemory is how long a failure counts as evidence. It exceeds the default Retry.MaxBackoff, so that a message
	// which failed first, and alone, still counts when the next one fails.
	shortageMemory = 15 * time.Minute
	// shortageWarning is how long a failure counts for Health. It exceeds the delay of a postponed message.
	shortageWarning = 2 * time.Minute
	// maxShortageKeys limits the messages that are remembered.
	maxShortageKeys = 100
)

const shortageReason = "messages wait because the database lacks a resource, such as disk space"

// shortage tracks the messages that have failed because the database lacked a resource. It is safe for concurrent use.
type shortage struct {
	mu     sync.Mutex
	failed map[Key]time.Time // the last failure of each unfinished message
	since  time.Time         // when a second message failed; zero: fewer than two count
}

// note records a failure. It reports whether another message has failed like this, and whether that is new.
func (s *shortage) note(key Key, now time.Time) (several, began bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed == nil {
		s.failed = map[Key]time.Time{}
	}
	maps.DeleteFunc(s.failed, func(_ Key, last time.Time) bool { return now.Sub(last) > shortageMemory })
	if _, known := s.failed[key]; !known && len(s.failed) >= maxShortageKeys {
		delete(s.failed, s.oldest())
	}
	wasReported := s.isOngoing(now)
	s.failed[key] = now
	if began = !wasReported && s.isOngoing(now); began {
		s.since = now
	}
	return len(s.failed) > 1, began
}

func (s *shortage) oldest() (oldest Key) {
	var earliest time.Time
	for key, last := range s.failed {
		if earliest.IsZero() || last.Before(earliest) {
			oldest = key
			earliest = last
		}
	}
	return oldest
}

// isOngoing reports whether several messages count, and one of them has failed lately. The caller holds s.mu.
func (s *shortage) isOngoing(now time.Time) bool {
	if len(s.failed) < 2 {
		return false
	}
	for _, last := range s.failed {
		if now.Sub(last) <= shortageWarning {
			return true
		}
	}
	return false
}

// forget removes a message that needs no further run.
func (s *shortage) forget(key Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.failed, key)
}

// ongoingSince returns the start of the shortage, or zero if there is none.
func (s *shortage) ongoingSince() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isOngoing(time.Now()) {
		return time.Time{}
	}
	return s.since
}

// isShortage records a failed transaction, and reports whether several messages fail for lack of a resource. A failed
// claim is an outage for all messages, and does not count.
func (r *runner[Tx]) isShortage(t *task, err *txError) bool {
	if err.stage == stageBegin || !sqlstate.IsExhausted(err) && !sqlstate.IsStorageFailure(err) {
		return false
	}
	several, began := r.consumer.health.shortage.note(t.claim.Key, time.Now())
	if began {
		r.log.LogAttrs(r.workCtx, slog.LevelError, "inbox: several messages fail because the database lacks a resource, such as disk space; they wait without using attempts",
			slog.Any("error", err))
	}
	return several
}

// postponeForShortage runs a message again later, without using an attempt.
func (r *runner[Tx]) postponeForShortage(it *item, err *txError) {
	r.countFailure(it, result{err: Postpone(err, retry.HalfJitter(r.longestWait()))})
}
