package driver

import "context"

// NameHistorian is what this package needs of the database. Its method may be called concurrently.
type NameHistorian interface {
	// History returns the evidence about a registered name. Its reads are bounded. It usually sends one query.
	History(ctx context.Context, name string) (NameHistory, error)
}

// NameHistory is the result of Store.History.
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

// HistoryProvider is implemented by the stores that embed a Provided. That adds nothing to their exported methods.
type HistoryProvider interface{ NameHistory() NameHistorian }

// HistoryProvided implements Provider.
type HistoryProvided struct{ store NameHistorian }

// ProvideHistory returns the Provided of s.
func ProvideHistory(s NameHistorian) HistoryProvided { return HistoryProvided{s} }

func (p HistoryProvided) NameHistory() NameHistorian { return p.store }
