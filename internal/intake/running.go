package intake

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"
)

// maxRunningLanes limits the size of a report.
const maxRunningLanes = 64

// Running says since when the lanes of an instance have been running. It is a stored format. Its times are those of the
// database's clock, in microseconds since 1970.
type Running struct {
	// At applies to every lane that Lanes does not list: any handler that is still running there started at or after At.
	// It is zero until a row was held.
	At int64 `json:"at,omitempty"`
	// Lanes has that time for some lanes, by their hashes: a lane may be personal data.
	Lanes map[uint32]int64 `json:"lanes,omitempty"`
}

// RunningLane is a message that a worker has taken.
type RunningLane struct {
	// Lane is in its stored form.
	Lane string
	// Age is the time since then. It is measured after the database's clock was read.
	Age time.Duration
}

// NewRunning returns the report for the database's time now. It sorts lanes.
func NewRunning(now time.Time, lanes []RunningLane) *Running {
	slices.SortFunc(lanes, func(a, b RunningLane) int { return cmp.Compare(b.Age, a.Age) })
	r := &Running{At: now.UnixMicro(), Lanes: map[uint32]int64{}}
	for _, l := range lanes {
		since := now.Add(-l.Age).UnixMicro()
		hash := hashLane(l.Lane)
		if _, hasOlder := r.Lanes[hash]; hasOlder {
			continue
		}
		if len(r.Lanes) == maxRunningLanes {
			r.At = since
			break
		}
		r.Lanes[hash] = since
	}
	return r
}

// Time returns At. A nil Running has the zero time.
func (r *Running) Time() time.Time {
	if r == nil {
		return time.Time{}
	}
	return time.UnixMicro(r.At)
}

// Since returns a time before which the instance has taken no unfinished message of the lane.
func (r *Running) Since(lane string) time.Time {
	if r != nil {
		if since, isRunning := r.Lanes[hashLane(lane)]; isRunning {
			return time.UnixMicro(since)
		}
	}
	return r.Time()
}

// hashLane may collide. A row then waits for the handler of another lane.
func hashLane(lane string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(lane)) // It never fails.
	return h.Sum32()
}
