package inbox

import (
	"errors"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/compat"
	"github.com/ackafter/ackafter/inbox/internal/crashguard"
	"github.com/ackafter/ackafter/inbox/internal/lanes"
	"github.com/ackafter/ackafter/inbox/internal/txn"
)

// task is one message in the loop.
type task struct {
	message  *broker.Message
	delivery *broker.Delivery     // nil outside Run
	row      *driver.ParkedRecord // nil unless it comes from the parked table
	payload  *broker.Message      // replaces message for the handler, see switchToPayload

	claim    driver.Claim
	key      keyStatus
	previous *previousKey // nil without Config.PreviousKey

	// proof permits the ack. Only the kernel can make one, and it checks the proof again before it acks.
	proof txn.Proof

	// These last from one transaction to the next.
	failures      int          // attempts used
	keyWaits      int          // times that its own claim timed out
	keyWaitFrom   time.Time    // when the first of these claims began
	laneFull      int          // times that the parked table had no room in its lane
	alone         bool         // the next transaction must have only this message
	mustPark      *parkRequest // the next claim parks the message instead of running it
	commitUnknown bool         // a failed COMMIT may have committed its work
	suspicion     suspicion
	marks         crashguard.Marks
	postponedAt   time.Time // when it was first postponed, or zero

	// deadLetter is the id of the dead letter that the message is a copy of. redriveAll
	// clears it, and sets redriven to the outcome with which the copy is acked.
	deadLetter int64
	redriven   Outcome

	// These belong to the current transaction.
	start  time.Time
	index  int      // of its claim; -1: it has none
	leader *task    // the earlier message in the batch that it duplicates
	behind *Horizon // see driver.Entry
	result result
}

// item is a task in the queue.
type item = lanes.Item[*task]

// result is what a transaction did with a task. It counts only if the transaction commits.
type result struct {
	kind resultKind
	// carriedOver is for resultPending: the transaction ended before the message could run.
	carriedOver bool
	ran         bool // the handler ran

	outcome Outcome // for resultDone
	first   *Record
	value   []byte
	skipped string
	reason  Reason        // why it was parked
	after   time.Duration // until the next attempt, if it was parked for one
	err     error
}

type resultKind int

const (
	// resultPending: the message stays queued for another transaction.
	resultPending resultKind = iota
	// resultDone: ack it.
	resultDone
	// resultFailed: an attempt failed, and the message is not parked.
	resultFailed
	// resultLost: the delivery or the lease is lost, so someone else will handle it.
	resultLost
	// resultLaneFull: it must wait behind a parked message, but the lane has reached MaxWaiting.
	resultLaneFull
	// resultBlocked: it comes from the parked table, where an earlier row of its lane blocks it.
	resultBlocked
)

// finished reports whether the message will not run again by itself.
func (r *result) finished() bool { return r.kind == resultDone && r.outcome != WasParked }

// retried reports whether the message has just been parked for another run of its handler.
func (r *result) retried() bool {
	return r.outcome == WasParked && (r.reason == ReasonFailed || r.reason == ReasonPostponed)
}

// parkRequest says how to park a message. It survives the failure of the transaction that tried to.
type parkRequest struct {
	state  driver.ParkedState
	reason Reason
	err    error
	after  time.Duration // until the next attempt, for ParkedRetry
}

func deadLetter(reason Reason, err error) *parkRequest {
	return &parkRequest{state: driver.ParkedDead, reason: reason, err: err}
}

// kind classifies r, which may be nil.
func (r *parkRequest) kind() requestKind {
	if r == nil {
		return noRequest
	}
	switch r.reason {
	case ReasonEffectsUnknown, ReasonNeedsReconciliation, ReasonOutsideWindow:
		return reviewRequest
	}
	return plainRequest
}

// effectsUnknown reports whether the message's handler has ended a transaction by itself.
func (t *task) effectsUnknown() bool {
	return t.mustPark != nil && t.mustPark.reason == ReasonEffectsUnknown
}

// lane returns the lane in the queue. For a message from the parked table it is not claim.Lane.
func (t *task) lane() string {
	if t.delivery == nil {
		return ""
	}
	return t.delivery.Lane
}

// fresh reports whether the task needs no more than an ordinary first attempt since it was received or leased.
func (t *task) fresh() bool {
	untried := t.failures == 0 && t.postponedAt.IsZero()
	if t.fromParked() {
		untried = t.claim.LongLease && t.failures == t.row.Attempts
	}
	return untried && t.keyWaits == 0 && t.laneFull == 0 && !t.alone && t.mustPark == nil &&
		!t.suspicion.any() && t.deadLetter == 0 && t.redriven == ""
}

func (t *task) fromParked() bool { return t.claim.Parked.ID != 0 }

func (t *task) lost() bool { return t.delivery != nil && t.delivery.Context().Err() != nil }

// newTask derives the claim of a message. d is nil outside Run.
func (c *Consumer[Tx]) newTask(m *broker.Message, d *broker.Delivery) *task {
	t := &task{message: m, delivery: d, deadLetter: c.copiedFrom(m)}
	var err error
	t.claim, err = c.derive(m)
	if err == nil {
		t.previous, err = c.derivePrevious(m, t.claim.MessageKey)
	}
	t.key = statusOf(err)
	t.claim.Lane = t.lane()
	return t
}

// storedKey returns the business key, or the name of the parked row of a message without one.
func (t *task) storedKey() string {
	if !t.hasKey() && !t.filtered() {
		return keylessID(t.message)
	}
	return t.claim.MessageKey
}

// parkedRow returns the row that parks the message.
func (t *task) parkedRow(r *parkRequest) driver.Parked {
	p := driver.Parked{
		Key:         t.claim.Key,
		Fingerprint: t.claim.Fingerprint,
		Message:     t.messageToPark(),
		Lane:        t.claim.Lane,
		State:       r.state,
		Reason:      r.reason,
		Attempts:    t.failures,
		After:       r.after,
		Lease:       t.claim.Parked,
		EventTime:   t.claim.EventTime,
		Worker:      t.claim.Worker,
	}
	p.MessageKey = t.storedKey()
	if t.retriedUnderPreviousKey() && r.state == driver.ParkedRetry {
		p.Reason = t.row.Reason // Its next attempt has to know of the operator's retry too.
	}
	t.noteLateConflict(&p)
	t.noteSuspectConflict(&p)
	if r.state == driver.ParkedWaiting || r.reason == ReasonStored {
		return p // It has not failed.
	}
	p.Failure = failureOf(r.reason, r.err)
	if r.err != nil {
		p.Error = r.err.Error()
	}
	if panicked, ok := errors.AsType[*PanicError](r.err); ok {
		p.Error += "\n" + string(panicked.Stack)
	}
	return p
}

// withHeader returns a copy of m with one more header.
func withHeader(m *broker.Message, name, value string) *broker.Message {
	marked := *m
	marked.Headers = append(slices.Clip(m.Headers), broker.Header{Name: name, Value: []byte(value)})
	return &marked
}

// switchToPayload makes later calls of the handler get the form payload as the body, if err
// shows that the handler expects JSON. It reports whether it switched, which it does only once.
func (t *task) switchToPayload(err error) bool {
	if t.payload != nil {
		return false
	}
	t.payload = compat.PayloadForRetry(t.message, err)
	return t.payload != nil
}
