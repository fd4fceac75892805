package driver

import "context"

// NameHistorian finds the names that a consumer may have had before.
type NameHistorian interface {
	// NameHistory returns the evidence about a registered name. Its reads are bounded. It usually sends one query.
	NameHistory(ctx context.Context, name string) (NameHistory, error)
}

// NameHistory is the result of NameHistorian.NameHistory.
type NameHistory struct {
	// Older lists the names that have the same key definition, and still have keys from before the name's first start.
	Older []OlderName
	// Own has sources that the name itself has read. It is empty if Older is.
	Own []NameTrace
}

// OlderName is a name that may be the former one, with a sample of what it has read.
type OlderName struct {
	Name   string
	Traces []NameTrace
}

// NameTrace is the source and the stored key of a handled message. Key is empty if only the source is known.
type NameTrace struct{ Source, Key string }
