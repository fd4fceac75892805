package driver

import (
	"context"
	"errors"
	"time"
)

// Eraser erases personal data: stored results and steps, the bodies,
// headers and error texts of parked messages, their copies in stored actions, and unpublished outbox messages.
type Eraser interface {
	// Erase erases up to r.Limit rows of each kind, each kind in its own transaction. Call it until Erased.Left is
	// false. It does not see uncommitted claims.
	//
	// It also discards the outbox messages and scheduled messages of r.OutboxFilter, so they are never
	// published. It cannot stop a message that a relay has already read.
	//
	// It discards the failing and dead jobs that the key has caused, and erases the arguments of the keyed jobs that
	// have run. Those jobs keep their own keys.
	Erase(ctx context.Context, r EraseRequest) (Erased, error)
}

// EraseRequest holds the arguments of Eraser.Erase. It needs a MessageKey or a Tenant. An empty
// field matches every row.
type EraseRequest struct {
	// MessageKey is the key's full text, of any length.
	MessageKey string

	// Prefix also selects the keys that have further parts after MessageKey, as "4711|paid" has after "4711".
	// MessageKey must then have at most 124 bytes.
	Prefix bool

	Tenant, Consumer string

	// Keys also deletes the keys and the parked rows. A message that comes again then counts as new, or as outside the
	// window if the purge has already passed it (see [Horizon]). Without Keys, such a message is a duplicate with no
	// result, and a parked message is discarded. A deleted key that has made external calls leaves a hash of itself
	// behind, see Leaser.Acquire.
	Keys bool

	// Note replaces a parked message's error text. It says who has erased the message and why, without personal data.
	Note string

	// Limit is the maximum number of rows of each kind, at least 1.
	Limit int

	// Before allows a store to skip the keys, parked messages and outbox messages that date from this time or later, by
	// the database's clock. A series of calls then comes to an end even under steady traffic. Zero: nothing is skipped.
	Before time.Time
}

// maxPrefix is the longest MessageKey that Prefix allows. A long key is stored in a shortened form, which keeps only
// its start readable. A prefix of this length and the separator after it still fit into that start.
const maxPrefix = 124

// Validate returns an error that names the invalid field.
func (r *EraseRequest) Validate() error {
	switch {
	case r.MessageKey == "" && r.Tenant == "":
		return errors.New("fields MessageKey and Tenant: one of them must be set")
	case r.Prefix && (r.MessageKey == "" || len(r.MessageKey) > maxPrefix):
		return errors.New("field MessageKey: must have 1 to 124 bytes with Prefix")
	case r.Limit < 1:
		return errors.New("field Limit: must be at least 1")
	}
	return nil
}

// OutboxFilter selects the outbox messages that r erases: those of the tenant, or those that the key's handler has
// added, and the waiting jobs that have the key themselves.
func (r *EraseRequest) OutboxFilter() OutboxFilter {
	return OutboxFilter{Tenant: r.Tenant, Consumer: r.Consumer, MessageKey: r.MessageKey, Prefix: r.Prefix, AlsoJobKey: true}
}

// Erased is the result of Eraser.Erase.
type Erased struct {
	Results int // keys whose result or job was erased; with EraseRequest.Keys, only the jobs that they have caused
	Keys    int // deleted keys or, if there was none, other rows about them
	Parked  int // erased parked messages
	Outbox  int // deleted outbox messages
	Steps   int // erased steps of pipelines
	Actions int // stored actions of operators whose error and original body were erased, or that were deleted

	// Busy is how many parked messages and keys were skipped because they are in progress.
	Busy int

	// Left means that more can be erased now.
	Left bool

	// OpenCalls is how many pipeline calls of the keys had an unknown outcome. An erasure removes their requests and
	// their messages, so resolve them first. A repeated call may count them again.
	OpenCalls int
}
