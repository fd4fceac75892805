package driver

import (
	"context"
	"errors"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file has the store's side of the outbox. An application adds messages in its own transaction ([OutboxWriter]),
// and a background relay publishes and deletes them ([OutboxQueue]). Each row has a destination, which the relay maps
// to a publisher, and a lane, within which rows are published in order.

// OutboxBuckets is the number of parts of a destination that relays lease separately. A row is in
// bucket Lane % OutboxBuckets. All processes on a database must agree on it.
const OutboxBuckets = 16

// OutboxWriter stores messages in the caller's transaction.
type OutboxWriter[Tx any] interface {
	// AddOutbox inserts rows in tx with ascending ids. It stores Tenant, Consumer, MessageKey,
	// CauseTenant, Destination, Lane, JobKey, and the message's ID, Key, Headers and Body. The caller has validated
	// them. The error wraps ErrNoSchema if the outbox table is missing.
	AddOutbox(ctx context.Context, tx Tx, rows []OutboxRecord) error

	// AddScheduled inserts a row that must not be sent before its DueAt or DueIn, and otherwise works like AddOutbox. A
	// row with a TimerID replaces the stored row that has the same tenant, destination and TimerID, unless the stored
	// row is already due. This also holds for concurrent calls.
	AddScheduled(ctx context.Context, tx Tx, row OutboxRecord) error

	// CancelScheduled deletes scheduled rows in tx, and reports whether it has found one. If tx commits, such a row is
	// never moved into the outbox.
	CancelScheduled(ctx context.Context, tx Tx, c Cancellation) (bool, error)
}

// Cancellation selects the rows for OutboxWriter.CancelScheduled.
type Cancellation struct {
	// Destination may be empty for all destinations, except with IsTimer.
	Destination string
	Tenant      string
	// ID is a Message.ID, or with IsTimer a TimerID.
	ID string
	// IsTimer selects a job's timer. A timer that is already due is not deleted.
	IsTimer bool
	// MayBeGenerated says that ID has the form of an id that the outbox generates. The rows of other tenants are then
	// selected too, unless they have HasOwnID.
	MayBeGenerated bool
	// LacksTenant says that the caller has omitted a tenant that it may need. It requires MayBeGenerated. Rows with
	// HasOwnID are then not selected, and if only such rows have the ID, the error is ErrTenantNeeded.
	LacksTenant bool
}

// ErrTenantNeeded means that a Cancellation with LacksTenant has an id that the program has chosen.
var ErrTenantNeeded = errors.New("the id needs a tenant")

// OutboxQueue is what a relay needs. Its methods may be called concurrently. None of them leaves a
// transaction or a session lock open.
//
// The argument pacer may be nil. Otherwise the store tells it the cost of the search, so that the relay can slow
// expensive polls down.
//
// A row is ready unless it or another row of its destination and lane has a RetryAt.
type OutboxQueue interface {
	// PollOutbox returns those of the destinations that have a row whose RetryAt is unset or has passed. It
	// is one statement and writes nothing.
	PollOutbox(ctx context.Context, destinations []string, pacer *retry.PollPacer) ([]string, error)

	// ScanOutbox first clears the RetryAt of the rows whose retry is due. If there are many, it may stop after about
	// limit of them. Then it returns the oldest ready rows, up to limit, by id and from one snapshot. It ignores
	// leases.
	ScanOutbox(ctx context.Context, destination string, limit int, pacer *retry.PollPacer) ([]OutboxEntry, error)

	// SweepOutbox returns the ID and Lane of up to limit rows without a RetryAt whose ids are above afterID, by id. It
	// only shows which lanes have rows: a lane may have earlier ones, which were not committed when an earlier call ran.
	SweepOutbox(ctx context.Context, destination string, afterID int64, limit int) ([]OutboxEntry, error)

	// ScanJobLanes returns the oldest rows of each of the lanes, up to perLane of each, by id and from one snapshot.
	// destination must be that of a job. On PostgreSQL without Citus, it reads no other rows.
	ScanJobLanes(ctx context.Context, destination string, lanes []int64, perLane int) ([]OutboxEntry, error)

	// LeaseOutbox leases the buckets of the given rows, except those that are under an unexpired lease. It returns the
	// buckets that it has leased and, ordered by id, those of the rows that are in these buckets and still ready.
	LeaseOutbox(ctx context.Context, lease OutboxLease, rows []OutboxEntry) (OutboxBatch, error)

	// SettleOutbox records a batch's result and releases its buckets, in one transaction. It skips
	// the rows of a bucket that another relay has leased meanwhile. It may be repeated.
	SettleOutbox(ctx context.Context, lease OutboxLease, result OutboxResult) error

	// CountOutbox returns the backlog of each destination that has rows, by name. It reads all rows.
	CountOutbox(ctx context.Context) ([]OutboxBacklog, error)

	// CountScheduled returns the scheduled rows of each destination that has some, by name, for up to 1000 destinations.
	// It reads at most limit index entries of each.
	CountScheduled(ctx context.Context, limit int) ([]ScheduledBacklog, error)
}

// OutboxAdmin is what an operator needs. Its methods may be called concurrently. Their errors wrap
// ErrNoSchema if the outbox table is missing.
type OutboxAdmin interface {
	// ListOutbox returns up to limit matching rows, by id. It leaves out headers and bodies.
	ListOutbox(ctx context.Context, f OutboxFilter, limit int) ([]OutboxRecord, error)

	// RetryOutbox clears the RetryAt of up to limit matching rows that have one, so that they are ready. It returns
	// their number.
	RetryOutbox(ctx context.Context, f OutboxFilter, limit int) (int, error)

	// DiscardOutbox deletes up to limit matching rows, and returns their number. It cannot stop a
	// message that a relay has already read.
	DiscardOutbox(ctx context.Context, f OutboxFilter, limit int) (int, error)
}

// OutboxEntry identifies a row without its message.
type OutboxEntry struct {
	ID int64
	// Lane is not negative. Rows of one destination and lane are published in the order of their ids.
	Lane int64
	// Size is the stored size of the key, headers and body in bytes.
	Size int
	// Running means that the row is a job that was settled as OutboxResult.Running, and that this has not expired.
	// The scans and LeaseOutbox set it.
	Running bool
}

// Bucket returns the bucket of the row's lane.
func (e OutboxEntry) Bucket() int { return int(e.Lane % OutboxBuckets) }

// OutboxRecord is a row of the outbox.
type OutboxRecord struct {
	OutboxEntry
	// Key holds the row's tenant, and the consumer and key of the message that caused it, if any. A
	// long key is returned in its stored form.
	Key
	// CauseTenant is the tenant of the causing message if that differs from the row's, and nil otherwise. The store uses it to
	// find the rows of a key, and does not return it.
	CauseTenant *string
	Destination string
	// Message has ID, Key, Headers and Body. Its Time is when the row was added.
	Message broker.Message
	// JobKey is the business key of a keyed job, or empty. A long key is returned in its stored form.
	JobKey string

	// Attempts is how often the broker rejected the message, and Error is its last reason.
	Attempts int
	Error    string
	// RetryAt is the time of a rejected message's next attempt. It is zero once the row is ready.
	RetryAt time.Time
	// Held means that another row of the lane has a RetryAt. Only ListOutbox sets it.
	Held bool
	// DueAt is the time before which a scheduled row is not sent. It is zero for the others.
	DueAt time.Time

	// Only AddScheduled uses the remaining fields. DueIn counts from the database's time, and applies if DueAt is zero.
	DueIn time.Duration
	// TimerID is the id that the program has given to a job's timer, or empty.
	TimerID string
	// HasOwnID means that the program has chosen Message.ID.
	HasOwnID bool
	Mode     ScheduleMode
}

// ScheduleMode says how OutboxWriter.AddScheduled treats the rows that are stored already.
type ScheduleMode int

// The modes.
const (
	// AddOrReplace is the usual mode, which AddScheduled describes.
	AddOrReplace ScheduleMode = iota
	// AddIfMissing adds nothing if a timer has the row's TimerID.
	AddIfMissing
	// ReviseOnly adds nothing, and instead copies the new row's content into a waiting row. The waiting row must have
	// been caused by the same message, and have the same TimerID or, without a TimerID, the same message id. It keeps
	// its id and its time.
	ReviseOnly
)

// OutboxLease is a relay's claim on buckets of a destination for one batch.
type OutboxLease struct {
	Destination string
	// Token is random and positive, and differs for each batch.
	Token int64
	// For is how long the lease lasts unless it is released.
	For time.Duration
}

// OutboxBatch is the result of OutboxQueue.LeaseOutbox.
type OutboxBatch struct {
	Buckets []int
	Rows    []OutboxRecord
}

// OutboxResult is the outcome of publishing a batch.
type OutboxResult struct {
	// Published lists the rows to delete.
	Published []int64
	// Refused is the id of a row that the broker has rejected, or zero. The store counts an attempt for that row,
	// stores Error with it, and sets its RetryAt to RetryIn from now.
	Refused int64
	Error   string
	RetryIn time.Duration
	// AlsoRefused lists further such rows, of other lanes.
	AlsoRefused []OutboxRefusal
	// Keep has the bit 1 << bucket for each bucket whose lease is renewed instead of released.
	Keep int64

	// Running lists jobs that are in progress. The store marks them with the lease's token, for the lease's duration,
	// so that other processes can leave them out after their buckets are released. The remaining lists are for jobs
	// that were marked: the store deletes those in Finished, and removes the mark of those in Returned. All three
	// apply to a row only if it, or its bucket, has the token.
	Running, Finished, Returned []int64
}

// OutboxRefusal is a row that the broker has rejected, as described at OutboxResult.Refused.
type OutboxRefusal struct {
	ID      int64
	Error   string
	RetryIn time.Duration
}

// OutboxBacklog describes the unpublished messages of a destination.
type OutboxBacklog struct {
	Destination string
	// Messages counts all of them, and Refused those that the broker has rejected.
	Messages, Refused int64
	// Oldest is when the first of them was added, by the database's clock. It is zero without messages. A running job
	// and the later jobs of its lane do not wait for a process, and count as added at the time of the count.
	Oldest time.Time
	// FirstAdded is what Oldest would be without that exception. It is zero unless a job of the destination is running.
	FirstAdded time.Time
}

// ScheduledBacklog describes the rows of a destination that a ScheduleQueue has not moved yet.
type ScheduledBacklog struct {
	Destination string
	Messages    int64
	// Overdue is how long the earliest of these rows has been ready to be moved, by the database's clock. It is zero if
	// none is due.
	Overdue time.Duration
}

// OutboxFilter selects rows of the outbox. A row must match every field that is set.
type OutboxFilter struct {
	IDs []int64
	// AfterID selects higher ids, for paging.
	AfterID     int64
	Destination string
	// BrokerKey is the message's own key.
	BrokerKey []byte
	// Key is the tenant, and the consumer and key of the causing message. Empty parts match every row. With a
	// MessageKey, the tenant may also be that of the causing message.
	Key
	// Prefix applies to Key.MessageKey as in EraseRequest.
	Prefix bool
	// AlsoJobKey also selects the keyed jobs whose own name and key are Key.Consumer and Key.MessageKey.
	AlsoJobKey bool
	// Refused selects the messages that the broker has rejected at least once.
	Refused bool
	// Scheduled selects the rows that a ScheduleQueue has not moved yet, instead of the others. They have ids of
	// their own.
	Scheduled bool
}
