package cron

import (
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// timeline has the slots of a schedule through all its versions. It lists the versions that still have slots, the earliest first.
type timeline []period

// period is the time in which one rule applies.
type period struct {
	rule
	from time.Time
	// until is the from of the next period, or zero in the last one.
	until time.Time
}

// newTimeline returns the timeline of a schedule's versions, for the slots after since.
func newTimeline(versions []driver.ScheduleVersion, since time.Time) (t timeline, err error) {
	var until time.Time
	for _, v := range slices.Backward(versions) {
		if v.Withdrawn || !until.IsZero() && !v.From.Before(until) {
			continue
		}
		r, err := parseRule(v.Expression, v.Zone)
		if err != nil {
			return nil, err
		}
		t = slices.Insert(t, 0, period{r, v.From, until})
		if until = v.From; !until.After(since) {
			break
		}
	}
	return t, nil
}

// after returns the first slot that is later than since, in the zone of its version.
func (t timeline) after(since time.Time) time.Time {
	for _, p := range t {
		start := since
		if p.from.After(since) {
			start = p.from.Add(-time.Nanosecond)
		}
		if slot := p.after(start); p.until.IsZero() || slot.Before(p.until) {
			return slot.In(p.zone)
		}
	}
	return time.Time{}
}

// nearLast returns since, or a later time that still precedes the last slot up to now. It searches back from now, so that a
// caller who wants only that slot need not pass all the others.
func (t timeline) nearLast(since, now time.Time) time.Time {
	for start := now.Add(-time.Minute); start.After(since); start = start.Add(start.Sub(now)) {
		if !t.after(start).After(now) {
			return start
		}
	}
	return since
}

// Current returns the version of a schedule that makes its next slot, and the version that will replace it, if there is one.
func Current(s *driver.Schedule) (current driver.ScheduleVersion, next *driver.ScheduleVersion) {
	for _, v := range slices.Backward(s.Versions) {
		switch {
		case v.Withdrawn:
		case !v.From.After(s.NextSlot):
			return v, next
		case next == nil:
			next = &v
		}
	}
	return current, next
}
