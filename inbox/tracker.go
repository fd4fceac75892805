package inbox

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/loop/lanes"
	"github.com/ackafter/ackafter/internal/sourcelink"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// healthTracker collects what Consumer.Health reports. The Runs and the calls of Process record their events in it, and
// fill copies the result into a Health. It is safe for concurrent use.
type healthTracker struct {
	lastSuccess   atomic.Int64 // when a message last got any outcome, in Unix nanoseconds; 0: never
	lastProgress  atomic.Int64 // likewise, but without parked, dead and filtered messages
	lastTimeout   atomic.Int64 // when a handler last passed its timeout, in Unix nanoseconds; 0: never
	poolFullSince atomic.Int64 // when a message first got no connection, in Unix nanoseconds; 0: the pool is not full
	unplaced      atomic.Int64 // handled messages that had neither a position nor an event time
	outside       health.OutsideWindowWatch
	ignored       ignoredMessages
	postponed     postponedMessages
	shortage      shortage
	failures      workstate.Failures[Key]
	retrying      retryingMessages

	mu        sync.Mutex
	runs      []*runHealth
	ran       bool // Run has been called
	err       error
	ended     driver.WorkStatus // the status to report while no Run is in progress
	handlers  map[*RunningHandler]struct{}
	slowest   time.Duration // the longest run of the handler
	slowestOK time.Duration // the longest run that succeeded
	lastError time.Time
	errorKind ErrorKind
}

// runHealth is the part of the health that belongs to one Run.
type runHealth struct {
	stopping context.Context // is canceled when the Run begins to stop
	queue    *lanes.Queue[*task]
	source   broker.Source
	link     *sourcelink.Link
	maxBytes int64         // Config.MaxInFlightBytes
	lends    time.Duration // how long the broker waits for an ack, see broker.Lender; 0: unknown

	endpoints   atomic.Pointer[[]string]
	purgeBehind atomic.Pointer[time.Time]
	work        workState

	sawValidKey bool // only noteKey uses it
	invalidKeys atomic.Int64
}

// manyInvalidKeys is how many invalid keys before the first valid one suggest a wrong key function.
const manyInvalidKeys = 20

// noteKey records whether a received message has a valid key. It returns true once, when the first manyInvalidKeys
// messages have all had invalid keys. Only one goroutine calls it.
func (r *runHealth) noteKey(valid bool) bool {
	switch {
	case r.sawValidKey:
		return false
	case valid:
		r.sawValidKey = true
		r.invalidKeys.Store(0)
		return false
	}
	return r.invalidKeys.Add(1) == manyInvalidKeys
}

func (t *healthTracker) runStarted(r *runHealth) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.runs = append(t.runs, r)
	t.ran = true
	t.err = nil
}

func (t *healthTracker) runEnded(r *runHealth, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.runs = slices.DeleteFunc(t.runs, func(other *runHealth) bool { return other == r })
	if err != nil {
		t.err = err
	}
	t.ended = workstate.Ended(t.err)
}

// hasRun reports whether a Run is in progress.
func (t *healthTracker) hasRun() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.runs) > 0
}

// runContext returns the context of the oldest Run, for a hook whose event concerns all of them.
func (t *healthTracker) runContext() context.Context {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.runs) == 0 {
		return context.Background()
	}
	return t.runs[0].stopping
}

// handlerStarted records a run of the handler for messages. Pass the result to handlerEnded.
func (t *healthTracker) handlerStarted(messages []*Message) *RunningHandler {
	m := messages[0]
	h := &RunningHandler{Tenant: m.Tenant, MessageKey: m.MessageKey, MessageID: m.ID, Source: m.Source, Attempt: m.Attempt, Messages: len(messages), Since: time.Now()}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.handlers == nil {
		t.handlers = map[*RunningHandler]struct{}{}
	}
	t.handlers[h] = struct{}{}
	return h
}

// handlerAbandoned records that the consumer no longer waits for a handler that ignores its canceled context.
func (t *healthTracker) handlerAbandoned(h *RunningHandler) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h.LeftBehind = true
}

// handlerEnded records that a handler has returned. ok says that it returned nil.
func (t *healthTracker) handlerEnded(h *RunningHandler, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.handlers, h)
	took := time.Since(h.Since)
	t.slowest = max(t.slowest, took)
	if ok {
		t.slowestOK = max(t.slowestOK, took)
	}
}

// handlersRun reports whether any handler is running, apart from abandoned ones.
func (t *healthTracker) handlersRun() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for h := range t.handlers {
		if !h.LeftBehind {
			return true
		}
	}
	return false
}

// progress returns when a message last succeeded, or zero, and the longest time that a successful handler took.
func (t *healthTracker) progress() (last time.Time, slowest time.Duration) {
	if n := t.lastProgress.Load(); n != 0 {
		last = time.Unix(0, n)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return last, t.slowestOK
}

// allowedRunTime returns for how long the oldest of the handlers that are within their timeout has run. That time is no
// sign of trouble. A retry does not count if a handler has timed out since the last success, because it probably hangs
// again.
func (t *healthTracker) allowedRunTime(handlers []RunningHandler) (longest time.Duration) {
	retriesHang := t.lastTimeout.Load() > t.lastProgress.Load()
	for _, h := range handlers {
		if isSuspect := h.Stuck || h.LeftBehind || retriesHang && h.Attempt > 1; !isSuspect {
			longest = max(longest, time.Since(h.Since))
		}
	}
	return longest
}

// lease returns the shortest time that a source waits for an ack (zero if no source reports one), and the longest time
// that a handler took.
func (t *healthTracker) lease() (shortest, slowest time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.runs {
		if r.lends > 0 && (shortest == 0 || r.lends < shortest) {
			shortest = r.lends
		}
	}
	return shortest, t.slowest
}

// finished records that a message has got an outcome. progress is false if the message was parked for later or is a
// dead letter. It is also false for a filtered message, because those are acked even while every handler hangs.
func (t *healthTracker) finished(progress bool) {
	now := time.Now().UnixNano()
	t.lastSuccess.Store(now)
	if progress {
		t.lastProgress.Store(now)
	}
}

func (t *healthTracker) failed(kind ErrorKind) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastError = time.Now()
	t.errorKind = kind
}

// fill sets the fields of h, and returns the Runs. prepared says that the consumer has checked its tables.
func (t *healthTracker) fill(h *Health, stuckAfter time.Duration, prepared bool) []*runHealth {
	t.mu.Lock()
	runs := slices.Clone(t.runs)
	ran := t.ran
	h.Err = t.err
	h.LastError = t.lastError
	h.LastErrorKind = t.errorKind
	if len(runs) == 0 {
		h.Work = t.ended
	}
	for running := range t.handlers {
		h.Handlers = append(h.Handlers, *running)
	}
	t.mu.Unlock() // The calls below take other locks.

	t.ignored.fill(h)
	t.postponed.fill(h)
	h.ShortageSince = t.shortage.ongoingSince()
	if n := t.lastSuccess.Load(); n != 0 {
		h.LastSuccess = time.Unix(0, n)
	}
	if n := t.poolFullSince.Load(); n != 0 {
		h.PoolFullSince = time.Unix(0, n)
	}
	slices.SortFunc(h.Handlers, func(a, b RunningHandler) int { return a.Since.Compare(b.Since) })
	for i := range h.Handlers {
		h.Handlers[i].Stuck = time.Since(h.Handlers[i].Since) > stuckAfter
	}
	h.Runs = len(runs)
	for _, r := range runs {
		r.fill(h)
	}
	slices.SortFunc(h.BlockedLanes, func(a, b BlockedLane) int { return a.Since.Compare(b.Since) })
	switch {
	case len(runs) == 0 && !ran:
		h.State = StateIdle
	case len(runs) == 0 && h.Err != nil:
		h.State = StateFailed
	case len(runs) == 0:
		h.State = StateStopped
	case !slices.ContainsFunc(runs, func(r *runHealth) bool { return r.stopping.Err() == nil }):
		h.State = StateStopping
	case !prepared:
		h.State = StateStarting
	default:
		h.State = StateRunning
	}
	return runs
}

// sourceErr returns the error that the Run's source reports about itself, or nil.
func (r *runHealth) sourceErr() error {
	if source, ok := r.source.(broker.HealthReporter); ok && r.stopping.Err() == nil { // A stop closes the source.
		return source.Health()
	}
	return nil
}

// notePurge records the result of a purge step. behind says that the step has failed or has left a backlog.
func (r *runHealth) notePurge(behind bool) {
	if behind {
		r.purgeBehind.CompareAndSwap(nil, new(time.Now()))
	} else {
		r.purgeBehind.Store(nil)
	}
}

// fill adds this Run's queue and source to h, which may already have the values of other Runs.
func (r *runHealth) fill(h *Health) {
	items, bytes := r.queue.Held()
	h.InFlight += items
	// These bytes are in messages that the source has prefetched, but has not yet passed to the Run.
	buffered := r.link.BufferedBytes()
	h.InFlightBytes += bytes + buffered
	// Warn only above 1.5 times the limit. A source that adapts its prefetch exceeds the limit by less, and only briefly.
	if exceedsLimit := r.maxBytes > 0 && buffered > 0 && bytes+buffered > r.maxBytes*3/2; exceedsLimit {
		h.overfullBuffer = true
	}
	if since, ok := r.queue.Oldest(); ok {
		h.OldestInFlight = timestamp.Earliest(h.OldestInFlight, since)
	}
	for _, l := range r.queue.Stalled() {
		limit := "Config.MaxInFlight or MaxInFlightBytes"
		if l.Full {
			limit = "Parking.MaxWaiting or MaxWaitingBytes"
		}
		h.BlockedLanes = append(h.BlockedLanes, BlockedLane{Lane: l.Lane, Limit: limit, Messages: l.Items, Since: l.Since})
	}
	h.NoValidKey = h.NoValidKey || r.invalidKeys.Load() >= manyInvalidKeys
	h.SourceErr = errors.Join(h.SourceErr, r.sourceErr())
	if endpoints := r.endpoints.Load(); endpoints != nil {
		h.Endpoints = append(h.Endpoints, *endpoints...)
	}
	if since := r.purgeBehind.Load(); since != nil {
		h.PurgeBehindSince = timestamp.Earliest(h.PurgeBehindSince, *since)
	}
	if source, ok := r.source.(interface{ Throttled() bool }); ok && source.Throttled() {
		h.SourceThrottled = true
	}
}

// failingReason is the reason of the state driver.Failing.
const failingReason = "every message fails"

// noteFailure counts a failed attempt toward the state driver.Failing, in which every message fails.
func (t *healthTracker) noteFailure(m *task, err error) {
	if errors.Is(err, ErrHandlerTimeout) {
		t.lastTimeout.Store(time.Now().UnixNano())
	}
	t.failures.Failed(parkedKey(m), m.retry.failures == 0, kindOfFailure(err), err)
}

// kindOfFailure returns a string that is the same for similar errors, so that they can be counted together.
func kindOfFailure(err error) string {
	if errors.Is(err, ErrHandlerTimeout) {
		return string(KindTimeout)
	}
	return failureOf("", err)
}

// forgetErrors drops the remembered errors after an operator has erased personal data, because their texts may contain
// such data.
func (t *healthTracker) forgetErrors() {
	t.failures.ForgetErrors()
	t.retrying.ForgetErrors()
}

// noteOutcome updates the count of failures behind the state driver.Failing. It records a success, or a failure in
// which no handler ran. It ignores a duplicate, which shows nothing about the handler.
func (t *healthTracker) noteOutcome(m *task) {
	res := &m.result
	switch {
	case res.outcome == FirstAttempt:
		t.failures.Succeeded()
		return
	// The message was parked behind a failed one of its lane.
	case res.reason == ReasonWaiting:
		t.failures.Held(parkedKey(m))
	case res.reason == ReasonInvalidKey, res.reason == ReasonOutsideWindow, res.reason == ReasonKeyExpired, res.reason == ReasonResent,
		res.reason == ReasonEffectsUnknown:
		t.noteFailure(m, cmp.Or(res.err, errors.New(string(res.reason))))
	}
	if res.reason != "" {
		t.failures.Parked(parkedKey(m))
	}
}
