// Package dbwatch notices two conditions of a PostgreSQL server that cause no error: row-level security that hides
// rows of the tables, and a transaction, standby or replication slot that holds back vacuum.
package dbwatch

import "context"

// Store is what this package needs of the database. Its method may be called concurrently.
type Store interface {
	// Sample sends one statement. Without withHolder it sets only Sample.Restricted, and reads no statistics view. Other
	// databases than PostgreSQL return errors.ErrUnsupported.
	Sample(ctx context.Context, withHolder bool) (Sample, error)
}

// Sample is the state of the server at one moment.
type Sample struct {
	// Restricted names the tables on which row-level security restricts the role.
	Restricted []string `json:"restricted"`
	// DeadRows is the server's estimate for all of ackafter's tables.
	DeadRows int64 `json:"dead_rows"`
	// NextXID is the transaction id after the last one that has ended.
	NextXID uint32 `json:"next_xid"`
	// Oldest is nil if nothing has a transaction id or a snapshot.
	Oldest *Holder `json:"oldest"`
}

// Holder keeps vacuum from removing the rows that were deleted since a transaction id.
type Holder struct {
	Cause string `json:"cause"`
	// Name is a process id, a transaction id or the name of a slot.
	Name string `json:"name"`
	XID  uint32 `json:"xid"`
	// Micros is its age. It is nil if the server does not tell this role.
	Micros *int64 `json:"micros"`
}

// The causes. They are values of a metric's attribute.
const (
	Transaction = "transaction"
	Prepared    = "prepared_transaction"
	Standby     = "standby"
	Slot        = "replication_slot"
)

// Provider is implemented by the stores that embed a Provided. That adds nothing to their exported methods.
type Provider interface{ watched() Store }

// Provided implements Provider.
type Provided struct{ store Store }

// Provide returns the Provided of s.
func Provide(s Store) Provided { return Provided{s} }

func (p Provided) watched() Store { return p.store }
