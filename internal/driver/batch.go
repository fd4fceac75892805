package driver

import (
	"context"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// The values of the argument ok of [Batch.Finish].
const (
	RunSucceeded = true
	RunFailed    = false
)

// Batch is an open transaction in which one or more message keys have been claimed, that is, inserted into the inbox
// table. Store.Begin returns it, with one [Entry] for each claim. One goroutine uses it at a time, except that Abort
// may be called while a handler runs.
//
// For each entry the caller calls Start, the handler and Finish, or it calls Park, or it does
// nothing. Then it calls Commit or Abort.
//
// Start and Finish reject an entry that is not claimed. Reopen, Start, Finish and Park reject an entry that does not
// exist. While a handler runs, the only one of these calls that succeeds is the Finish for that handler's entry.
type Batch[Tx any] interface {
	// Entries returns the result of each claim, in the order of the claims.
	Entries() []Entry

	// Reopen lets the key of entry i run again although it is already handled. It is for a repair, in which an operator
	// reruns a planned list of keys after fixing a wrong handler. Claim.Repair names the repair. Call Reopen before any
	// other method.
	//
	// Reopen removes the key from the repair's plan, and turns the entry into a claimed one. The rollback of a failed
	// handler run undoes neither change, so after such a run the caller must call Abort. If the error wraps
	// ErrLeftInPlan, nothing has changed, and the batch is still usable.
	Reopen(ctx context.Context, i int, o ReopenOptions) (Reopened, error)

	// Start opens a savepoint and returns the transaction for one run of the handler for entry i.
	// That Tx is valid until Finish. After an error the caller must call Abort.
	Start(ctx context.Context, i int) (Tx, error)

	// Finish ends the run that Start began. If ok, it keeps the run's writes, and Commit stores
	// result (nil for none) with the key. Otherwise it rolls back to the savepoint.
	//
	// If ok is true and the entry was not started, Finish only keeps the claim. A bulk handler needs that, since it
	// runs once for many entries. Once a claim is kept, a later Finish without ok does not release it, because the
	// writes of its run stay in the transaction.
	//
	// After ErrSwallowed and ErrYielded the run was rolled back and the batch is still usable.
	// After ErrTxEnded the batch is unusable and the run's effects are unknown. After any other
	// error the batch is unusable and nothing was committed.
	Finish(ctx context.Context, i int, ok bool, result []byte) error

	// Park inserts p into the parked table and releases the claim of entry i, if this batch holds
	// it. A negative i is for a message without a valid key. An existing parked row with the same
	// key and fingerprint stays as it is. p.Message must not be nil.
	//
	// With p.Lease, Park updates the leased row instead: it sets State, Reason, Error, Failure,
	// Attempts, Worker, any NewHeaders and the time of the next attempt, and ends the lease. If the
	// lease is lost, it leaves the row as it is and returns ErrNotFound, and the batch is still usable.
	Park(ctx context.Context, i int, p Parked) error

	// Commit releases the claims that were not finished with ok, and commits. If a message came from a parked row
	// (Claim.Parked), Commit deletes that row in two cases: the entry was finished with ok, or the entry is a Replay or
	// a Conflict and was not parked again. Any other parked row stays, with its lease.
	//
	// Nil means that the work is durable, and ErrNotCommitted that nothing was committed. After ErrCommitUnknown, only
	// a new claim of the keys can tell whether they were committed. The batch has ended in every case. Callers pass a
	// context that a shutdown does not cancel.
	Commit(ctx context.Context) error

	// Abort rolls back. It does not wait for a running handler: it closes the connection instead.
	// After Commit or Abort it does nothing, so it can be deferred.
	Abort()

	BatchNotes
}

// BatchNotes are the methods of a Batch that cannot claim, commit or end anything.
type BatchNotes interface {
	// Sealed reports that no further handler may start in this batch, because one has changed a setting of the
	// transaction, such as the search path or a tenant for row-level security. The batch can still be committed.
	Sealed() bool

	// Skipped records that the handler of entry i has returned inbox.Skip. Commit stores reason with the entry's key.
	// The entry must have been finished with ok.
	Skipped(i int, reason string)

	// HandledWith records which take-backs the handler of entry i has. A take-back is a named function that reverses
	// the writes of a wrong handler in a repair. names lists them, separated by spaces. Commit stores the list with the
	// key.
	HandledWith(i int, names string)

	// ContinuedWith is HandledWith for a pipeline's run that an earlier attempt has begun, perhaps with another handler. Commit
	// clears the key's list unless it equals names.
	ContinuedWith(i int, names string)

	// TookBack records the result of a pipeline's take-back, after Reopen with ForPipeline. Commit stores rerun in place of
	// the one that Reopen has stored.
	TookBack(i int, rerun *Rerun)

	// RanJob records that entry i is a keyed job with the message m. Commit stores the job's arguments, lane, timer id and
	// Cause with the key. The entry must have been finished with ok.
	RanJob(i int, m *broker.Message)

	// TxUnused reports that none of the finished handlers has sent a statement.
	TxUnused() bool

	// NewFindings returns the findings that the store has made at run time and has not returned before. The caller logs
	// them.
	NewFindings() []Finding
}

// BeginOptions configure the transaction of a batch.
type BeginOptions struct {
	// LockTimeout is the total wait for keys that other transactions hold. It is positive, and
	// does not apply to the handlers' statements.
	LockTimeout time.Duration

	// IdleTimeout is how long the transaction may be idle before the database ends it, so that a
	// dead client holds no claims. Zero: no limit.
	IdleTimeout time.Duration

	// YieldAfter limits each lock wait of a handler once the batch holds the work of an earlier handler. If a wait may
	// have timed out, Finish rolls that run back and returns ErrYielded, whatever the handler reported. The caller
	// should then commit. A handler's SQL can catch the timeout and hide it, so every statement that took at least
	// YieldAfter counts as timed out. Likewise, no other timeout of the store may change what commits. Zero: no limit.
	// A database with a single writer ignores it.
	YieldAfter time.Duration

	// IgnoreParked claims a message that is in the parked table, instead of reporting it as WasParked or Dead. If the
	// message then succeeds, its parked row is deleted.
	IgnoreParked bool

	// ReportDiscarded limits IgnoreParked: a message whose row is ParkedDiscarded is still reported
	// as Dead. Default false.
	ReportDiscarded bool

	// IgnoreHorizon leaves Entry.Behind nil.
	IgnoreHorizon bool

	// Order says which parked rows set Entry.Held. The zero value: none.
	Order Order

	// Brief allows the store to fill only Key, Status, Fingerprint, Source, Position and
	// ProcessedAt in the Entry.Stored of a Replay.
	Brief bool

	// Fence, if set, decides whether the transaction may begin on its connection.
	Fence Fence

	// BeforeStatement, if set, is called with each statement of a handler, by the goroutine that
	// is about to send it. If it returns an error, the handler gets that error as if from the
	// database. It is for tests (inboxtest.Chaos). A store need not call it for statements that it
	// cannot see.
	BeforeStatement func(sql string) error
}

// Order says which parked messages block the later messages of their lane. A lane is a sequence of messages that must
// run in order.
type Order struct {
	// Keep makes rows in the states ParkedRetry and ParkedWaiting block.
	Keep bool
	// BlockedByDead makes dead letters block too. It needs Keep.
	BlockedByDead bool
	// MaxWaiting and MaxWaitingBytes limit the number of ParkedWaiting rows in one lane and the
	// total size of their bodies, see Entry.Full. Zero: no limit.
	MaxWaiting      int
	MaxWaitingBytes int64
}

// MayOvertake reports whether the message of c could run ahead of a dead letter of its lane, so that a store has to
// find Entry.Overtakes for it. A lane that covers a whole partition or queue is exempt, because its messages need not
// be related. Such a lane is recognized by its name, which is that of its source.
func MayOvertake(c *Claim, o Order) bool {
	if !o.Keep || o.BlockedByDead || c.Lane == "" {
		return false
	}
	kind, source, _ := strings.Cut(c.Source, ":")
	isWhole := c.Lane == source || kind == "memory" && c.Lane == source+"/all"
	return !isWhole
}

// Chainer is implemented by batches that can begin the next transaction in the round trip of their COMMIT. Its method
// is not part of Batch: a wrapper that embeds a Batch would inherit the method, and a call would bypass the wrapper's
// own Commit.
type Chainer[Tx any] interface {
	// CommitAndBegin commits as Commit does, and uses only the deadline of ctx. If it can also begin a transaction, it
	// calls next once to get the claims, and may wait o.LockTimeout for their keys. If next returns no claims, it only
	// commits.
	//
	// If begun is not nil, the caller must call it once and soon, whatever err is. begun returns
	// what Store.Begin would have. It returns nil after a timeout or an error, and the caller then
	// calls Store.Begin.
	CommitAndBegin(ctx context.Context, o BeginOptions, next func() []Claim) (begun func(context.Context) Batch[Tx], err error)
}
