package driver

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/schema/tables"
)

// Store keeps the inbox in a database. Tx is the transaction type that handlers get. The store's errors wrap those of
// the database driver, so that Classify and errors.As see them.
//
// A release may add methods, so only inboxpgx and inboxsql implement it. A wrapper embeds it.
type Store[Tx any] interface {
	Transactor[Tx]
	Leaser[Tx]
	OutboxWriter[Tx]

	// Claim and SaveResult are documented at inbox.Store.
	Claim(ctx context.Context, tx Tx, consumer, key string, opts ...ClaimOption) (Entry, error)
	SaveResult(ctx context.Context, tx Tx, consumer, key string, result []byte, opts ...ClaimOption) error
}

// Transactor is the part of a Store that the consumer's loop uses. Package pipeline implements it too, with a
// pipeline's run as Tx.
type Transactor[Tx any] interface {
	Tables

	// Begin opens a transaction and claims the keys, in one round trip if the database allows.
	// It claims in key order, so that two batches cannot deadlock on their claims. The keys are
	// distinct, and there may be none.
	//
	// Begin waits for keys that other transactions hold, o.LockTimeout in total, and then returns
	// ErrInFlight. For a leased key it returns a *LeasedError at once. After any error no
	// transaction is open.
	//
	// An expired key is claimed again. If Commit releases that claim, the old row stays as it was.
	//
	// Begin first records each source partition that it has not seen, in a separate transaction. The partition then has
	// a [Horizon] of its own, which later purges of other partitions do not affect.
	Begin(ctx context.Context, claims []Claim, o BeginOptions) (Batch[Tx], error)
}

// Tables is the part of a Store that does not depend on the transaction type.
type Tables interface {
	Database
	Advisor
	Copier
	CrashCounter
	Eraser
	Inspector
	InstanceRecorder
	OutboxAdmin
	OutboxQueue
	ParkedAdmin
	Parker
	Pauser
	Peeker
	Purger
	Redriver
	Registry
	ReplayRecorder
	ScheduleQueue
	ServerSampler

	// Check returns ErrNoSchema if the tables are missing, and ErrSchemaVersion if this release
	// cannot use them. It is cheap, and needs only the privilege to read inbox_schema.
	Check(ctx context.Context) error

	// CheckAccess returns a *PrivilegeError if the role lacks a privilege that the uses need, and otherwise the errors of
	// Check about the tables. It writes nothing, and works on a standby. On MySQL it takes many round trips.
	CheckAccess(ctx context.Context, uses tables.Use) error

	// Register records a consumer and the definition of its key. If another definition is stored,
	// it returns a *KeyDefinitionError, unless r.Replaces names the stored one.
	Register(ctx context.Context, r Registration) error

	// Lookup returns the row of a key, expired or not, or ErrNotFound. It finds a long key, which
	// is stored as a hash, by its full text.
	Lookup(ctx context.Context, key Key) (*Record, error)

	// Steps returns the recorded steps of a key in the order in which they began; nil if there are
	// none. They are deleted with the key.
	Steps(ctx context.Context, key Key) ([]Step, error)

	// Checkpoints returns the part of the store that notices lost commits.
	Checkpoints() Checkpoints

	// LaneHolds returns the part of the store that finds and releases held rows, see [HeldRow].
	LaneHolds() LaneHolds

	// Schedules returns the part of the store that keeps the schedules of App.Cron.
	Schedules() Schedules
}

// Database describes a store's database and pool. Its methods send no query.
type Database interface {
	// Classify says what kind of failure an error from this database is.
	Classify(err error) Class

	// PoolSize returns how many transactions can be open at once, or 0 for no limit.
	PoolSize() int

	// ExpectPart announces a consumer or an HTTP endpoint, so that the other users of the pool leave a connection free
	// for it.
	ExpectPart(name string, servesRequests bool)

	// SingleWriter reports whether the database allows only one writing transaction at a time, as SQLite does.
	SingleWriter() bool

	// Sharded reports whether the tables are spread over several servers by tenant, as on Citus. A consumer then puts
	// only one tenant into a batch, so that the batch commits on one server. It is valid after a successful Check.
	Sharded() bool

	// SQLPool returns the store's sqlstore.DB, on which the operator's tools run their own transactions. The type is
	// any because package sqlstore imports this package.
	SQLPool() any
}

// The values of the argument servesRequests of ExpectPart.
const (
	RequestPart    = true  // it serves requests, so a caller waits for its connection
	BackgroundPart = false // it reads from a broker
)

// Registration describes a consumer to Store.Register.
type Registration struct {
	// Consumer is the consumer's name.
	Consumer string
	// KeyDefinition is the canonical text of its key function.
	KeyDefinition string
	// Replaces is the stored definition that the user has agreed to replace.
	Replaces string
	// Retention is how long it keeps keys. Zero or negative: for ever.
	Retention time.Duration
	// Identity, if not nil, receives the database's identity, which goes into derived outbox ids. It
	// survives a restore, and differs between databases. It is "" if the database has lost it, which makes the ids random.
	Identity *string
}

// Class is the kind of a failure. It decides whether the failure counts as one of the message's attempts.
type Class int

// The classes of errors.
const (
	// ClassMessage is a failure of the message or its handler, and any error that did not come
	// from the database.
	ClassMessage Class = iota

	// ClassContention is a serialization failure, a deadlock or a lock timeout. Running the
	// message again is likely to succeed.
	ClassContention

	// ClassUnavailable means that the database is unreachable or rejects work: a lost connection,
	// a failover, a shutdown, or too many connections.
	ClassUnavailable
)
