package inbox

import (
	"time"

	"github.com/ackafter/ackafter/broker"
)

// Parking sets where failed messages wait. If the retry delay is short, a message waits in memory. If it is longer, the
// consumer parks it: it stores the message in the database and acks it. Any process of the consumer runs it when it is
// due. With the defaults, the fourth failure parks a message. A parked message that fails again stays parked, however
// short the delay.
type Parking struct {
	// Hold is the longest retry delay, before jitter, for which a message waits in memory. It also applies to
	// RetryAfter.
	//
	// Default: 1 s.
	//
	// Negative means that retries always wait in memory. Dead letters are stored in any case.
	Hold time.Duration

	// Unordered lets later messages of a lane overtake a parked one.
	//
	// Default: false.
	//
	// If it is false, they are parked behind it (ParkedWaiting), while other lanes continue. Messages without a
	// lane never wait for each other.
	Unordered bool

	// OnDead sets whether a dead letter blocks its lane.
	//
	// Default: DeadPass.
	//
	// DeadBlock together with Unordered is an error.
	OnDead OnDead

	// MaxWaiting and MaxWaitingBytes limit the number and the total body size of the messages parked behind one
	// message.
	//
	// Defaults: 1,000,000 and 1 GiB.
	//
	// Further messages of the lane stay in memory, unacked. When they fill MaxInFlight, Run stops receiving;
	// Health.BlockedLanes names the lane. A lane may exceed the limits slightly, because a long lane is counted only
	// now and then. Negative means no limit.
	MaxWaiting      int
	MaxWaitingBytes int64

	// Poll is the longest interval between two queries for due messages.
	//
	// Default: 5 s.
	//
	// If a process dies between two messages of a lane, finding that lane takes longer if many lanes are waiting.
	// Negative means that this process runs no parked messages, and neither deletes nor copies dead letters. Less
	// than 10 ms is an error.
	Poll time.Duration

	// Lease is how long a process reserves the due messages that it has fetched. After that, another process may
	// take them.
	//
	// Default: HandlerTimeout plus one minute, or ten minutes if HandlerTimeout is off.
	//
	// A running message stays reserved while its transaction is open. Lease must be longer than a claim can take,
	// including the wait for a connection, or the message never runs. With less than the default, or without
	// HandlerTimeout, each parked message may take more round trips. Less than a second, including negative, or more than
	// 20 days is an error.
	Lease time.Duration

	// DeadRetention deletes dead letters and discarded messages after this time. A dead letter is the only copy of its
	// message, so that message is then lost.
	//
	// Default: a dead letter stays until an operator retries or discards it, and a discarded message stays for 30 days,
	// or for Config.Retention if that is longer.
	//
	// A dead letter that blocks a lane (DeadBlock) is never deleted. Negative keeps discarded messages forever too. Less
	// than a second is an error.
	DeadRetention time.Duration

	// CopyDead publishes a copy of each message that becomes a dead letter while it is set.
	//
	// Default: no copies.
	//
	// The consumer marks the dead letter in its transaction. Any process of the consumer then publishes the copy
	// until the broker confirms it: at least once, and in no fixed order. An outage of that broker delays only the
	// copies. A message gets no copy if it is retried, discarded or deleted first. It gets another copy if it
	// becomes a dead letter again.
	//
	// A copy keeps the message's key, headers, body, time and id, as far as the broker supports them. It also has
	// HeaderReason and the related headers. If the message is dated more than a minute ahead, which Kafka may reject, the
	// copy gets the time of the dead letter and HeaderTime keeps the original. DeadRetention does not delete copies.
	// Moving a copy back to the consumer's queue retries the dead letter; see driver.Redriver. The headers
	// ackafter-dead-letter and ackafter-died together identify a copy. Each copy causes one retry, and a dead letter gets
	// at most three in this way. It gets none for the reasons "effects unknown", "key expired", "outside window" and
	// "resent", for "conflict" with Config.PreviousKey, or once a later message of its lane has run.
	//
	// If this process has no CopyDead, pending copies wait for a process that has CopyDead set. The caller closes the
	// publisher after Run returns. A nil pointer is an error.
	CopyDead broker.Publisher
}

// OnDead sets whether a dead letter blocks its lane.
type OnDead int

// The values of OnDead.
const (
	// DeadPass lets the lane continue.
	DeadPass OnDead = iota
	// DeadBlock blocks the lane until an operator retries or discards the dead letter.
	DeadBlock
)
