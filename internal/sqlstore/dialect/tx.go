package dialect

import (
	"context"
	"database/sql"
	"reflect"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// Send runs SQL without arguments. Several statements take one round trip, if the driver allows them.
type Send func(ctx context.Context, query string) (sql.Result, error)

// Session is a connection that is held for one handler's transaction, or for a chain of them.
type Session struct {
	// Own runs the store's statements. It sends Tx.BeforeOwn first.
	Own  Querier
	Send Send
	// Conn is the driver's connection, by which a dialect can recognize the server's session.
	Conn reflect.Value
	// Claims are those of the transaction.
	Claims []Claim

	Open         bool // a transaction may be open
	Single       bool // it holds one message, see SingleTx
	Sealed       bool // a handler may have changed a setting
	CannotCancel bool // the driver can interrupt a statement only by closing the connection
}

// Exec is Send without the result.
func (s *Session) Exec(ctx context.Context, query string) error {
	_, err := s.Send(ctx, query)
	return err
}

// Tx runs the transactions of a Session, one at a time.
type Tx interface {
	Keys

	// Begin begins a transaction, guards it against a handler's COMMIT, and limits the wait for locks. For a
	// Single transaction it may also do the work of Take and CheckSingle. The error may wrap ErrBeginAgain.
	Begin(ctx context.Context, o driver.BeginOptions) error
	// LimitWaits limits the wait for locks again, for a further statement of the claim.
	LimitWaits(ctx context.Context, o driver.BeginOptions) error
	// EndClaim gives the handlers the session's own timeouts.
	EndClaim(ctx context.Context) error

	// BeforeRun returns the SQL that precedes the savepoint of a handler. yieldAfter is that of
	// driver.BeginOptions if the transaction holds other work, and else zero. limited reports that it applies.
	BeforeRun(yieldAfter time.Duration) (text string, limited bool)
	// BeforeOwn returns the SQL, if any, that has to precede a statement of the store.
	BeforeOwn() string
	// RolledBack returns an error that wraps cause if the database may have ended the transaction because of that
	// statement's error, and would run further statements outside of it. It may use only send.
	RolledBack(ctx context.Context, send Send, cause error) error

	// Recoverable reports whether a handler may catch this error of its query and still commit. The database has
	// then undone only that statement, and the error is about the data, as a duplicate key does.
	Recoverable(query string, err error) bool

	// EndRuns precedes the store's last writes.
	EndRuns(ctx context.Context) error
	// Commit commits. The error wraps driver.ErrNotCommitted or driver.ErrCommitUnknown.
	Commit(ctx context.Context) error
}

// MySQLTx is a Tx on MySQL or MariaDB. These neither have settings for one transaction, nor let the store make a
// handler's COMMIT fail. A connection takes one statement at a time, and a closed one may go on running it.
type MySQLTx interface {
	// BeforeOpaque returns the SQL, if any, that precedes a handler's query with sqltext.Effects.Opaque. An error ends
	// the transaction.
	BeforeOpaque() (string, error)
	// CheckUndone follows the rollback of a run at once. Its error wraps driver.ErrTxEnded if some writes have stayed.
	CheckUndone(ctx context.Context) error
	// Restore follows the last transaction, and restores the connection's settings. It may use only send.
	Restore(ctx context.Context, send Send) error
	// Kill follows the closing of the connection, and tries to end its session on the server.
	Kill(ctx context.Context, db *sql.DB)
}

// TableLockTx is a Tx on which a handler may lock tables.
type TableLockTx interface {
	// BeforeTableLock returns an error if a handler must not begin with LOCK TABLE. It may use only send.
	BeforeTableLock(ctx context.Context, send Send) error
}

// PreviewTx is a Tx on a database where a read of the store would take the handler's snapshot. It may answer reads
// from a preview, which it has made before the claim.
type PreviewTx interface {
	// Horizons replaces sqlstore.ReadHorizons.
	Horizons(ctx context.Context, claims []*driver.Claim) (sqlstore.HorizonSet, error)
	// Recheck follows the handlers of claims. Its error wraps driver.ErrInFlight if the preview was outdated, so
	// that their work must not commit. With mayPostpone, it may leave that to Commit.
	Recheck(ctx context.Context, handled []Claim, mayPostpone bool) error
	// KeepsSnapshot reports whether a second handler would read the snapshot of the first.
	KeepsSnapshot() bool
}

// Keys reads and writes the rows of claims. Its methods get them in key order, and return results in that order.
// Drop, Save and Unlease may wait until Commit.
type Keys interface {
	// Take inserts the keys that do not exist, and reports which.
	Take(ctx context.Context, cs []Claim) ([]bool, error)
	// Read returns the stored rows; nil for a key without one.
	Read(ctx context.Context, cs []Claim) ([]*sqlstore.Row, error)
	// Leased locks the parked rows that the claims come from, and reports which leases still hold.
	Leased(ctx context.Context, cs []Claim) ([]bool, error)
	// Parked returns what the parked table has for the claims' keys and lanes. It includes
	// EndClaim. The rows in own are the batch's, and do not hold back its other leased rows.
	Parked(ctx context.Context, cs []Claim, own []int64, o driver.BeginOptions) ([]Parked, error)

	// Drop deletes the keys.
	Drop(ctx context.Context, cs []Claim) error
	// Save stores results with the keys.
	Save(ctx context.Context, cs []Claim, results [][]byte) error
	// Unpark deletes the parked rows with the claims' keys and fingerprints.
	Unpark(ctx context.Context, cs []Claim) error
	// Unlease deletes the parked rows that the claims come from.
	Unlease(ctx context.Context, cs []Claim) error
}

// SingleTx is a Tx that saves round trips for one message. Such a transaction has no guard and no savepoint,
// because it holds no other work to protect.
type SingleTx interface {
	// CheckSingle follows the Take of a new key, and includes Leased and EndClaim. It returns driver.Entry.Behind.
	// If ok is false, the store has to read parked rows and horizons as for a batch.
	CheckSingle(ctx context.Context, c *Claim, o driver.BeginOptions) (behind *driver.Horizon, ok bool, err error)
	// NeedsSavepoint reports whether the store has to set its savepoint before a handler's query after all.
	NeedsSavepoint(query string) bool
	// CommitAndClaim is Commit, and reports whether it has also begun a transaction and inserted the key of c.
	CommitAndClaim(ctx context.Context, c *Claim, o driver.BeginOptions) (claimed bool, err error)
}

// Claim is a driver.Claim with its values in their stored form.
type Claim struct {
	driver.Claim
	Stored   sqlstore.Key
	Entry    int  // its index in the batch's entries
	ForLease bool // it takes over a claim whose lease has expired
	Resumed  bool // its key is leased, and the transaction only locks it
}

// Parked describes the parked rows that affect a claim.
type Parked struct {
	ID    int64 // of the row of its key and fingerprint; 0: there is none
	State driver.ParkedState

	// These are as in driver.Entry, whatever the claim's outcome. A claim that does not need them may have them too.
	Discarded bool
	Overtakes int64

	Held    bool // an earlier message of its lane is there
	Waiting int  // what waits in the lane, for a claim that is held and has no lease
	Bytes   int64
}
