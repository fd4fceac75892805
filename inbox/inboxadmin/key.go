package inboxadmin

import (
	"context"
	"slices"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
)

// KeyFilter selects the rows of one message key.
type KeyFilter struct {
	// MessageKey is the key's full text, as the key function returned it. Empty matches nothing.
	MessageKey string
	// Consumer and Tenant narrow the search. Empty: all.
	Consumer, Tenant string
}

// KeyHistory is what the inbox knows about a message key.
type KeyHistory struct {
	// Records has one entry for each consumer and tenant that claimed the key, oldest first.
	Records []KeyRecord
	// Parked has the key's 100 oldest parked messages in any state, without bodies and headers.
	Parked []driver.ParkedRecord
}

// KeyRecord is a row of the inbox table with its related rows.
type KeyRecord struct {
	inbox.Record
	// Steps are those of a pipeline run, in the order in which they began.
	Steps []driver.Step
	// Replays counts the duplicates that arrived after the key was handled.
	Replays driver.Replays
	// Covered reports that the horizon of its source has passed the row's position or event time.
	Covered bool
}

// History looks up a message key. An unknown or purged key has an empty history, and is no error.
func (a *Admin) History(ctx context.Context, f KeyFilter) (KeyHistory, error) {
	if f.MessageKey == "" { // ListParked would match every key.
		return KeyHistory{}, nil
	}
	records, err := a.find(ctx, f)
	if err != nil {
		return KeyHistory{}, err
	}
	slices.SortStableFunc(records, func(a, b inbox.Record) int { return a.ProcessedAt.Compare(b.ProcessedAt) })
	horizons, err := a.store.Horizons(ctx, f.Consumer)
	if err != nil {
		return KeyHistory{}, err
	}
	var h KeyHistory
	h.Parked, err = a.store.ListParked(ctx, driver.ParkedFilter{MessageKey: f.MessageKey, Consumer: f.Consumer, Tenant: f.Tenant})
	if err != nil {
		return KeyHistory{}, err
	}
	for i := range records {
		r := KeyRecord{Record: records[i]}
		if r.Steps, err = a.store.Steps(ctx, r.Key); err != nil {
			return KeyHistory{}, err
		}
		if r.Replays, err = a.store.FindReplays(ctx, &r.Record); err != nil {
			return KeyHistory{}, err
		}
		r.Covered = slices.ContainsFunc(horizons, func(h inbox.Horizon) bool {
			return h.Consumer == r.Consumer && h.Source == r.Source && h.Covers(r.Source, r.Position, r.EventTime)
		})
		h.Records = append(h.Records, r)
	}
	return h, nil
}

func (a *Admin) find(ctx context.Context, f KeyFilter) ([]inbox.Record, error) {
	records, err := a.store.Find(ctx, f.MessageKey)
	return slices.DeleteFunc(records, func(r inbox.Record) bool {
		return f.Consumer != "" && r.Consumer != f.Consumer || f.Tenant != "" && r.Tenant != f.Tenant
	}), err
}
