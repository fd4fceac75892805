package driver

import (
	"context"
	"time"
)

// Store keeps the inbox in a database. Tx is the transaction type that handlers get.
//
// Its errors wrap the database driver's, so that Classify and errors.As see them.
type Store[Tx any] interface {
	// Check returns ErrNoSchema if the tables are missing, and ErrSchemaVersion if this release
	// cannot use them.
	Check(ctx context.Context) error

	// Register records a consumer and the definition of its key. If another definition is stored,
	// it returns a *KeyDefinitionError, unless r.Replaces names the stored one.
	Register(ctx context.Context, r Registration) error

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
	// A Purger first records each source partition that it has not seen, in a separate
	// transaction. Later purges of other partitions then do not affect this one's horizon.
	Begin(ctx context.Context, claims []Claim, o BeginOptions) (Batch[Tx], error)

	// Claim claims a key in the caller's transaction: the key stays claimed if and only if that transaction
	// commits. Do the work if the outcome is FirstAttempt; for Replay and Conflict, Entry.Stored has the
	// row. Conflict needs inbox.WithFingerprint. With inbox.WithMessage, Entry.Behind says that a purge may
	// have deleted the key; roll back to skip such a message.
	//
	// Claim waits for another transaction that holds the key until ctx is canceled or the transaction's
	// own lock timeout passes, which wraps ErrInFlight. An invalid consumer or key (empty, too
	// long, NUL, invalid UTF-8) is an error that leaves the transaction usable.
	Claim(ctx context.Context, tx Tx, consumer, key string, opts ...ClaimOption) (Entry, error)

	// SaveResult stores a result with a key that Claim claimed in tx. It accepts any bytes, but
	// Record.Decode needs JSON. It returns ErrNotFound if the key does not exist.
	SaveResult(ctx context.Context, tx Tx, consumer, key string, result []byte, opts ...ClaimOption) error

	// Lookup returns the row of a key, expired or not, or ErrNotFound. It finds a long key, which
	// is stored as a hash, by its full text.
	Lookup(ctx context.Context, key Key) (*Record, error)

	// Classify says what kind of failure an error from this database is.
	Classify(err error) Class
}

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
	// must survive a restore, and differ between databases. A store that keeps none leaves the value
	// unchanged. One that has lost it sets "", which makes the ids random.
	Identity *string
}

// Class is the kind of a failure. It decides whether a message uses an attempt.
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

// PoolSizer is implemented by stores with a limited number of connections.
type PoolSizer interface {
	// PoolSize returns how many transactions can be open at once, or 0 for no limit.
	PoolSize() int
}

// SingleWriter is implemented by stores whose database may allow only one writing transaction
// at a time, as SQLite does. Consumers on such a database batch by default.
type SingleWriter interface {
	// SingleWriter reports whether the database has that limit.
	SingleWriter() bool
}

// Sharder is implemented by stores whose tables may be spread over several servers by tenant, as on Citus.
type Sharder interface {
	// Sharded reports whether the tables are sharded. A consumer then puts only one tenant into a
	// batch, so that the batch commits on one server. Sharded does not block, and is valid after a
	// successful Store.Check.
	Sharded() bool
}
