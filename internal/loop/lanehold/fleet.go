package lanehold

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/process"
)

// fleet has the reports of the instances that may be running a handler.
type fleet []intake.Report

func readFleet(ctx context.Context, store driver.LaneHolds, consumer string, now time.Time) (fleet, error) {
	instances, err := store.Instances(ctx, consumer)
	return runningFleet(instances, now), err
}

func runningFleet(instances []driver.Instance, now time.Time) (f fleet) {
	for n := range instances {
		i := &instances[n]
		report, isValid := intake.Decode(i.Intake)
		// A frozen process, or one that is cut off, keeps its transactions until they time out.
		hasTimedOut := now.Sub(i.Beat) > driver.InstanceTimeout+report.Longest
		if isValid && !i.Stopped && !hasTimedOut && !process.HasEnded(report.Process) {
			f = append(f, report)
		}
	}
	return f
}

// assumedLongest is a little more than the Longest of an instance with the default settings.
const assumedLongest = time.Minute

// expectedFleet stands for the instances that may start while none runs: one like each that has ended, and one with the defaults.
func expectedFleet(ended []driver.Instance) fleet {
	f := fleet{{Longest: assumedLongest}}
	for n := range ended {
		report, _ := intake.Decode(ended[n].Intake)
		f = append(f, report)
	}
	return f
}

// longest returns how long a handler's transaction can last.
func (f fleet) longest() (d time.Duration) {
	for i := range f {
		d = max(d, f[i].Longest)
	}
	return d
}

// PlanRetry returns the length of the hold for a consumer's dead letters that have a lane; zero if they need none.
// singleWriter is that of driver.Database.
//
// It plans a hold even if no instance runs, because one may start a handler before the retry commits. The first release after
// the commit then finds either that instance, or none, and in that case ends the hold at once.
func PlanRetry(ctx context.Context, store driver.LaneHolds, consumer string, singleWriter bool) (time.Duration, error) {
	now, err := store.Now(ctx)
	if err != nil {
		return 0, err
	}
	instances, err := store.Instances(ctx, consumer)
	if err != nil {
		return 0, err
	}
	f := runningFleet(instances, now)
	if len(f) == 0 {
		f = expectedFleet(instances)
	}
	for i := range f {
		runsBesideRetry := !singleWriter || f[i].Leases
		keepsLanesOpen := !f[i].Unordered && !f[i].DeadBlocks
		if runsBesideRetry && keepsLanesOpen {
			return f.longest(), nil
		}
	}
	return 0, nil
}
