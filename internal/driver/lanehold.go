package driver

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

// HeldRow is a parked row with a hold.
type HeldRow struct {
	ID int64
	// Lane is in its stored form.
	Lane string
	// Until is the end of the hold in microseconds since 1970. It tells two holds of one row apart.
	Until int64
}

// LaneHolds finds and releases held rows. Package lanehold describes the mechanism.
type LaneHolds interface {
	// Held returns a consumer's held rows, or as many as one release can take. pacer may be nil.
	Held(ctx context.Context, consumer string, pacer *retry.PollPacer) ([]HeldRow, error)
	// Release makes those of the rows due that still have the same hold.
	Release(ctx context.Context, rows []HeldRow) error
	// Now reads the database's clock.
	Now(ctx context.Context) (time.Time, error)
	// Instances is that of InstanceRecorder.
	Instances(ctx context.Context, consumer string) ([]Instance, error)
	// Writers returns lasting names for the open transactions that may have claimed a key of any consumer. The list is from after the
	// start of the call. The error wraps errors.ErrUnsupported if the role may not see them, and ErrNoRecentList.
	Writers(ctx context.Context) ([]string, error)
	// LeasedKeys names the runs of a pipeline, which have no open transaction between their steps. It reads all of its keys.
	LeasedKeys(ctx context.Context, consumer string) ([]string, error)
}

// ErrNoRecentList means that a later call of LaneHolds.Writers may succeed.
var ErrNoRecentList = errors.New("the server has not refreshed its list of transactions")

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
