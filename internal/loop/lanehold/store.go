// Package lanehold keeps a row that joins a lane from running beside the lane's running handler.
//
// A retry or a replay adds a pending row to a lane. The row stops each later claim of that lane, but a handler that has passed its
// claim may still run, in any process. A lock on the lane would prevent the overlap, but every message would pay for it. So the
// row is stored with a hold, which lasts until all those handlers must have timed out, and is released as soon as they have ended:
//
//  1. The operator's transaction stores the row with a hold; see [Plan].
//  2. Each Run finds the row within a second; see [Watcher]. It reads the database's clock, and then reports in its heartbeat since
//     when each of its lanes has been running.
//  3. Whoever sees that no instance runs the row's lane since before the row was visible releases it; see [Releaser]. That is any
//     Run, or the operator's process while it still waits.
//
// For example, a row of lane A is first seen at 10.2 s. One instance reports at 10.5 s that it runs B since 3 s, and another at
// 10.9 s that it runs A since 10.4 s. The row is free: the claim of 10.4 s came after it, and so stops.
//
// An instance that has crashed, is frozen or runs an older release does not report. For it, the end of the transactions that
// the server lists counts instead.
package lanehold

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// Row is a parked row with a hold.
type Row struct {
	ID int64
	// Lane is in its stored form.
	Lane string
	// Until is the end of the hold in microseconds since 1970. It tells two holds of one row apart.
	Until int64
}

// Store is what this package needs of the database. Its methods may be called concurrently.
type Store interface {
	// Held returns a consumer's held rows, or as many as one release can take.
	Held(ctx context.Context, consumer string) ([]Row, error)
	// Release makes those of the rows due that still have the same hold.
	Release(ctx context.Context, rows []Row) error
	// Now reads the database's clock.
	Now(ctx context.Context) (time.Time, error)
	// Instances is that of driver.InstanceRecorder.
	Instances(ctx context.Context, consumer string) ([]driver.Instance, error)
	// Writers returns lasting names for the open transactions that may have claimed a key of any consumer. The list is from after the
	// start of the call. The error wraps errors.ErrUnsupported if the role may not see them, and ErrNoRecentList.
	Writers(ctx context.Context) ([]string, error)
	// LeasedKeys names the runs of a pipeline, which have no open transaction between their steps. It reads all of its keys.
	LeasedKeys(ctx context.Context, consumer string) ([]string, error)
}

// ErrNoRecentList means that a later call of Store.Writers may succeed.
var ErrNoRecentList = errors.New("the server has not refreshed its list of transactions")

// Provider is implemented by the stores that embed a Holder. That adds nothing to their exported methods.
type Provider interface{ laneHolds() Store }

// Holder implements Provider.
type Holder struct{ store Store }

// Provide returns the Holder of s.
func Provide(s Store) Holder { return Holder{s} }

func (h Holder) laneHolds() Store { return h.store }

// Of returns the Store of p.
func Of(p Provider) Store { return p.laneHolds() }

// Holds has the ids of rows by the length of their holds.
type Holds map[time.Duration][]int64

// Among returns the holds of some rows, whose ids are sorted.
func (h Holds) Among(sorted []int64) Holds {
	among := Holds{}
	for d, ids := range h {
		for _, id := range ids {
			if _, found := slices.BinarySearch(sorted, id); found {
				among[d] = append(among[d], id)
			}
		}
	}
	return among
}

type holdsKey struct{}

// With returns the context in which the store's RetryParked or RedriveParked holds rows. A context passes through
// users' wrappers, and needs no exported name.
func With(ctx context.Context, h Holds) context.Context {
	return context.WithValue(ctx, holdsKey{}, h)
}

// From returns the argument of With, or nil.
func From(ctx context.Context) Holds {
	h, _ := ctx.Value(holdsKey{}).(Holds)
	return h
}
