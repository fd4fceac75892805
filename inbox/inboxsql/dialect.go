package inboxsql

import (
	"context"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// Dialect names a kind of database.
type Dialect string

// The dialects.
const (
	// SQLite is SQLite 3.42 or newer; the driver is modernc.org/sqlite.
	SQLite Dialect = "sqlite"
	// PostgreSQL is PostgreSQL 15 or newer; the driver is
	// github.com/jackc/pgx/v5/stdlib, github.com/lib/pq or
	// github.com/uptrace/bun/driver/pgdriver.
	PostgreSQL Dialect = "postgres"
)

// dialect holds the parts of a batch that differ between the databases. Its methods get claims in
// key order, and return results in that order.
type dialect interface {
	// Expand is sqlstore.Dialect.Expand.
	Expand(template string) string

	// check returns an error if the database's settings are unsafe.
	check(ctx context.Context, q querier) error

	// explain adds driver.ErrNoSchema to err if the tables are missing.
	explain(ctx context.Context, q querier, err error) error

	// open begins a transaction, inserts the guard row, and limits the wait for locks.
	open(ctx context.Context, s *session, o driver.BeginOptions) error

	// limitWaits limits the wait for locks again, for a further statement of the claim.
	limitWaits(ctx context.Context, s *session, o driver.BeginOptions) error

	// endClaim gives the handlers the session's own timeouts.
	endClaim(ctx context.Context, q querier) error

	// commit deletes the guard row and commits. The error wraps driver.ErrNotCommitted or
	// driver.ErrCommitUnknown.
	commit(ctx context.Context, s *session) error

	// take inserts the keys that do not exist, and reports which.
	take(ctx context.Context, q querier, cs []claim) ([]bool, error)

	// read returns the stored rows; nil for a key without one.
	read(ctx context.Context, q querier, cs []claim) ([]*sqlstore.Row, error)

	// leased locks the parked rows that the claims come from, and reports which leases still hold.
	leased(ctx context.Context, q querier, cs []claim) ([]bool, error)

	// parked returns what the parked table has for the claims' keys and lanes. It includes
	// endClaim. The rows in own are the batch's, and do not hold back its other leased rows.
	parked(ctx context.Context, q querier, cs []claim, own []int64, o driver.Order) ([]parkedState, error)

	// drop deletes the keys.
	drop(ctx context.Context, q querier, cs []claim) error

	// save stores results with the keys.
	save(ctx context.Context, q querier, cs []claim, results [][]byte) error

	// unpark deletes the parked rows with the claims' keys and fingerprints.
	unpark(ctx context.Context, q querier, cs []claim) error

	// unlease deletes the parked rows that the claims come from.
	unlease(ctx context.Context, q querier, cs []claim) error

	// lockTimedOut reports whether a statement gave up waiting for a lock.
	lockTimedOut(err error) bool

	// classify is Store.Classify for an error that the database returned.
	classify(err error) driver.Class
}

// parkedState describes the parked rows that affect a claim.
type parkedState struct {
	id    int64 // of the row of its key and fingerprint; 0: there is none
	state driver.ParkedState

	held    bool // an earlier message of its lane is there
	waiting int  // what waits in the lane, for a claim that is held and has no lease
	bytes   int64
}
