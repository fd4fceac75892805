// Package formername notices that a consumer or a middleware has a new name and reads what an older name has read. The
// name is part of every key, so after a rename the handled messages run again. A second subscriber looks the same,
// so the result is only a warning.
package formername

import "context"

// Store is what this package needs of the database. Its method may be called concurrently.
type Store interface {
	// History returns the evidence about a registered name. Its reads are bounded. It usually sends one query.
	History(ctx context.Context, name string) (History, error)
}

// History is the result of Store.History.
type History struct {
	// Older lists the names that have the same key definition, and still have keys from before the name's first start.
	Older []Older
	// Own has sources that the name itself has read. It is empty if Older is.
	Own []Trace
}

// Older is a name that may be the former one, with a sample of what it has read.
type Older struct {
	Name   string
	Traces []Trace
}

// Trace is the source and the stored key of a handled message. Key is empty if only the source is known.
type Trace struct{ Source, Key string }

// Provider is implemented by the stores that embed a Provided. That adds nothing to their exported methods.
type Provider interface{ nameHistory() Store }

// Provided implements Provider.
type Provided struct{ store Store }

// Provide returns the Provided of s.
func Provide(s Store) Provided { return Provided{s} }

func (p Provided) nameHistory() Store { return p.store }
