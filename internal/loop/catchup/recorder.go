package catchup

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/loop/job"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// A Recorder runs ten times per window (the retention of keys), but within these limits. longestInterval is longer than
// it takes to reassign the partitions of a crashed process.
const (
	intervalsPerWindow = 10
	shortestInterval   = 100 * time.Millisecond
	longestInterval    = time.Minute
)

// Store is what a Recorder needs of a store.
type Store interface {
	driver.Purger
	driver.InstanceRecorder
}

// Recorder stores the time up to which all Runs of a consumer have caught up with their sources. It computes that time
// from their heartbeats, and the purge keeps every key that expires later. A nil Recorder has no such time.
type Recorder struct {
	job.Env
	Store Store
	// Window is the retention of keys.
	Window time.Duration
	// Heartbeat asks for an early heartbeat.
	Heartbeat job.Wake

	stored atomic.Pointer[time.Time]
}

// Start reads the stored time, and makes the purge keep the keys that expire later. Call it before the first claim.
func (r *Recorder) Start(ctx context.Context) error {
	if r == nil {
		return nil
	}
	return r.store(ctx, time.Time{})
}

// Time returns the stored time as it was last read, or zero. It may be called concurrently.
func (r *Recorder) Time() time.Time {
	if r != nil {
		if at := r.stored.Load(); at != nil {
			return *at
		}
	}
	return time.Time{}
}

// StartRecording starts a loop of owner that records the progress until ctx is canceled. It stores the earlier of two
// consecutive readings, because a single reading may miss a Run that is starting, or is taking over a partition.
func (r *Recorder) StartRecording(ctx context.Context, owner *sync.WaitGroup) {
	interval := min(max(r.Window/intervalsPerWindow, shortestInterval), longestInterval)
	failures := job.FailureLog{Failed: "inbox: the progress cannot be recorded, so no key expires", Recovered: "inbox: the progress is recorded again"}
	var last time.Time
	cadence.Repeat(ctx, owner, cadence.Until(interval), func() time.Duration {
		if !r.WaitForDatabase(ctx) {
			return cadence.End
		}
		// With a short window, the usual heartbeats are too rare to give each reading new data.
		if interval < health.HeartbeatInterval {
			r.Heartbeat.Signal()
		}
		var err error
		if last, err = r.step(cadence.Periodic(ctx, interval), last); ctx.Err() == nil {
			failures.Note(ctx, r.Env, err)
		}
		return cadence.Until(interval)
	})
}

// step takes a reading: the time up to which the slowest instance has caught up, or zero if that is unknown. If both
// are known, it stores the earlier of that reading and last, the previous one.
func (r *Recorder) step(ctx context.Context, last time.Time) (reading time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, job.StatementTimeout)
	defer cancel()
	instances, err := r.Store.Instances(ctx, r.Consumer)
	if err == nil {
		err = r.addReading(ctx, instances)
	}
	if reading = slowest(instances); err != nil || reading.IsZero() || last.IsZero() {
		return reading, err
	}
	return reading, r.store(ctx, timestamp.Earliest(last, reading))
}

// addReading estimates the progress for a source that reports no lag. It assumes that reading for a whole window clears
// any backlog. A Tracker knows only its own Run, so the store adds up the time spent reading across restarts.
// addReading raises the instances' CaughtUp to the time that the store returns.
func (r *Recorder) addReading(ctx context.Context, instances []driver.Instance) error {
	from, to := commonReading(instances)
	// No estimate is needed while the progress is less than half a window behind.
	if isRecent := to.Sub(slowest(instances)) < r.Window/2; isRecent || !from.Before(to) {
		return nil
	}
	reached, err := r.Store.AddReading(ctx, r.Consumer, from, to, r.Window)
	for i := range instances {
		if in := &instances[i]; !in.ReadingSince.IsZero() && reached.After(in.CaughtUp) {
			in.CaughtUp = reached
		}
	}
	return err
}

// commonReading returns the period in which all live instances whose source reports no lag have been reading. The
// period is empty if there is no such instance. It is also empty if an instance reports no progress at all, because
// that instance may hold a part of the backlog.
func commonReading(instances []driver.Instance) (from, to time.Time) {
	for i := range instances {
		switch in := &instances[i]; {
		case !in.Live:
		case !in.ReadingSince.IsZero():
			if in.ReadingSince.After(from) {
				from = in.ReadingSince
			}
			if to.IsZero() || in.Beat.Before(to) {
				to = in.Beat
			}
		case in.CaughtUp.IsZero():
			return time.Time{}, time.Time{}
		}
	}
	return from, to
}

// store records that the consumer has caught up to the given time, and remembers the time that is now stored. With the
// zero time it records no progress.
func (r *Recorder) store(ctx context.Context, to time.Time) error {
	at, err := r.Store.CatchUp(ctx, r.Consumer, to)
	if err == nil {
		r.stored.Store(&at)
	}
	return err
}

// slowest returns the CaughtUp of the slowest live instance, which may be zero. Among the readers of one queue only the
// fastest counts, because each reports on the whole queue, and a reader may be a standby.
func slowest(instances []driver.Instance) time.Time {
	caughtUp := map[string]time.Time{}
	for i := range instances {
		in := &instances[i]
		if !in.Live {
			continue
		}
		source := in.ID
		if readsQueue := in.Group == "" && len(in.Endpoints) > 0 && in.Lag >= 0; readsQueue {
			source = strings.Join(slices.Sorted(slices.Values(in.Endpoints)), "\x00")
		}
		if at, ok := caughtUp[source]; !ok || in.CaughtUp.After(at) {
			caughtUp[source] = in.CaughtUp
		}
	}
	if len(caughtUp) == 0 {
		return time.Time{}
	}
	return slices.MinFunc(slices.Collect(maps.Values(caughtUp)), time.Time.Compare)
}
