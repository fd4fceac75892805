package cron

import (
	"errors"
	"fmt"
	"sort"
	"time"

	cronlib "github.com/netresearch/go-cron"
)

// rule computes the slots of one expression in one zone.
//
// The library finds the readings of a clock that match the expression. It works in UTC, so it knows nothing of daylight saving
// time. The rule then decides at which instants the zone's clocks show such a reading.
type rule struct {
	readings *cronlib.SpecSchedule
	zone     *time.Location
}

// parseRule returns the rule of an expression in the zone with this name.
func parseRule(expression, zone string) (rule, error) {
	readings, err := parseExpression(expression)
	if err != nil {
		return rule{}, err
	}
	if readings.Next(time.Now().UTC()).IsZero() {
		return rule{}, fmt.Errorf("the expression %q matches no day", expression)
	}
	location, err := time.LoadLocation(zone)
	if err != nil {
		return rule{}, errors.Join(fmt.Errorf(`the zone %q must be one that time.LoadLocation finds; if the system has no zones, import _ "time/tzdata"`, zone), err)
	}
	return rule{readings, location}, nil
}

// longestShift is more than any zone's offset from UTC, and more than any change of that offset.
const longestShift = 26 * time.Hour

// after returns the first slot that is later than t.
func (r rule) after(t time.Time) (next time.Time) {
	// If the clocks are about to go back, a slot after t can have an earlier reading than t has.
	reading := t.UTC().Add(min(r.offset(t), r.offset(t.Add(longestShift))))
	for {
		if reading = r.readings.Next(reading); reading.IsZero() {
			return next
		}
		slots := r.slotsAt(reading)
		if !next.IsZero() && (len(slots) == 0 || !slots[0].Before(next)) { // No later reading has an earlier slot.
			return next
		}
		for _, slot := range slots {
			if slot.After(t) && (next.IsZero() || slot.Before(next)) {
				next = slot
			}
		}
	}
}

// slotsAt returns the slots of a matching reading, in order. There is one, unless the clocks skip or repeat the reading.
//
// An expression for every hour follows the clocks, so it has no slot for a skipped reading and two for a repeated one. Any
// other expression has one slot in both cases: when the clocks skip the reading, or when they first show it.
func (r rule) slotsAt(reading time.Time) (slots []time.Time) {
	byOldOffset := reading.Add(-r.offset(reading.Add(-longestShift)))
	byNewOffset := reading.Add(-r.offset(reading.Add(longestShift)))
	if r.shows(byOldOffset, reading) {
		slots = append(slots, byOldOffset)
	}
	if !byNewOffset.Equal(byOldOffset) && r.shows(byNewOffset, reading) {
		slots = append(slots, byNewOffset)
	}
	const allHours = 1<<24 - 1
	switch {
	case r.readings.Hour&allHours == allHours:
		return slots
	case len(slots) > 0:
		return slots[:1]
	}
	// The clocks go forward between the two instants.
	second := func(n int) time.Time { return byNewOffset.Add(time.Duration(n) * time.Second) }
	change := sort.Search(int(byOldOffset.Sub(byNewOffset).Seconds()), func(n int) bool { return r.offset(second(n)) != r.offset(byNewOffset) })
	return []time.Time{second(change)}
}

// shows reports whether the zone's clocks have a reading at the instant t.
func (r rule) shows(t, reading time.Time) bool { return t.Add(r.offset(t)).Equal(reading) }

func (r rule) offset(t time.Time) time.Duration {
	_, seconds := t.In(r.zone).Zone()
	return time.Duration(seconds) * time.Second
}
