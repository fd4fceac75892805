package cron

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// Declaration is a schedule as the program of one process defines it.
type Declaration struct {
	name    string
	version driver.ScheduleVersion
	// latestOnly skips a slot if a later one is due too.
	latestOnly bool
}

// Options are the settings of a Declaration. ackafter.CronConfig describes them.
type Options struct {
	From       time.Time
	LatestOnly bool
}

// Declare returns a Declaration, or an error that names the invalid argument.
func Declare(name, expression string, zone *time.Location, o Options) (*Declaration, error) {
	if zone == nil || zone.String() == "Local" {
		return nil, errors.New("zone: must be time.UTC or come from time.LoadLocation with a zone's name, because the local zone can differ between processes")
	}
	if year := o.From.UTC().Year(); !o.From.IsZero() && (year < 1970 || year > 9000) {
		return nil, fmt.Errorf("config: From = %v: must be in the years 1970 to 9000", o.From)
	}
	version := driver.ScheduleVersion{Expression: strings.Join(strings.Fields(expression), " "), Zone: zone.String(), From: o.From.UTC()}
	r, err := parseRule(version.Expression, version.Zone)
	if err != nil {
		return nil, err
	}
	given := rule{zone: zone}
	for month := range 12 { // A time.FixedZone can have the name of a real zone.
		if t := time.Now().AddDate(0, month, 0); given.offset(t) != r.offset(t) {
			return nil, fmt.Errorf("zone: differs from time.LoadLocation(%q), and only its name is stored", version.Zone)
		}
	}
	return &Declaration{name: name, version: version, latestOnly: o.LatestOnly}, nil
}

// initial returns the row of a first start, which has no slot in the past.
func (d *Declaration) initial(now time.Time) driver.Schedule {
	return driver.Schedule{Name: d.name, Versions: []driver.ScheduleVersion{d.version}, StartedAt: now, NextSlot: now}
}

// sameRule reports whether v has the zone of d, and its expression in any spelling.
func (d *Declaration) sameRule(v driver.ScheduleVersion) bool {
	return v.Zone == d.version.Zone && sameExpression(v.Expression, d.version.Expression)
}

// isKnownTo reports whether s needs no change for d: s has or had the version of d, or has already arrived at its rule.
func (d *Declaration) isKnownTo(s *driver.Schedule, now time.Time) bool {
	if last := s.Versions[len(s.Versions)-1]; d.sameRule(last) && !last.From.After(now) {
		return true
	}
	return slices.ContainsFunc(s.Versions, func(v driver.ScheduleVersion) bool {
		return d.sameRule(v) && (d.version.From.IsZero() || d.version.From.Equal(v.From))
	})
}

// isOutdatedIn reports whether s knows d, but has since got another rule.
func (d *Declaration) isOutdatedIn(s *driver.Schedule) bool {
	return !d.sameRule(s.Versions[len(s.Versions)-1])
}

// canChange reports whether d says from when it applies, and s has made no slot since then.
func (d *Declaration) canChange(s *driver.Schedule) bool { return d.version.From.After(s.LastSlot) }

// applyTo adds the version of d to s, unless s knows it. The new version withdraws those that do not apply yet. The error
// is a driver.ErrRegistration if d cannot change s.
func (d *Declaration) applyTo(s *driver.Schedule, now time.Time) error {
	switch {
	case d.isKnownTo(s, now):
		return nil
	case !d.canChange(s):
		return d.rejection(s, now)
	}
	s.Versions = d.changed(s.Versions, now)
	return nil
}

// changed returns a copy of versions with that of d.
func (d *Declaration) changed(versions []driver.ScheduleVersion, now time.Time) []driver.ScheduleVersion {
	versions = slices.Clone(versions)
	for i := range versions {
		versions[i].Withdrawn = versions[i].Withdrawn || versions[i].From.After(now)
	}
	return append(versions, d.version)
}

// rejectedChange is a driver.ErrRegistration.
type rejectedChange string

func (r rejectedChange) Error() string        { return string(r) }
func (r rejectedChange) Is(target error) bool { return target == driver.ErrRegistration }

// rejection explains why d cannot change s, and proposes a time from which it could apply.
func (d *Declaration) rejection(s *driver.Schedule, now time.Time) error {
	stored := s.Versions[len(s.Versions)-1]
	old, err := newTimeline(s.Versions, now)
	if err != nil {
		return err
	}
	proposed := *d
	proposed.version.From = boundary(old, now)
	joined, err := newTimeline(proposed.changed(s.Versions, now), now)
	if err != nil {
		return err
	}
	from := proposed.version.From
	why := "A change can skip or double a run, so it needs the time from which it applies"
	if !d.version.From.IsZero() {
		why = fmt.Sprintf("CronConfig.From has passed, and the slot %s has run since, so the change needs a later time", s.LastSlot.UTC().Format(time.RFC3339))
	}
	const layout = "Mon 2006-01-02 15:04 MST"
	return rejectedChange(fmt.Sprintf("the schedule is stored as %q in %s, and not as %q in %s. %s. For example, set CronConfig.From to %#v, and deploy before then. "+
		"The first new slot is then %s, in place of %s",
		stored.Expression, stored.Zone, d.version.Expression, d.version.Zone, why, from.UTC(),
		joined.after(from.Add(-time.Nanosecond)).Format(layout), old.after(from.Add(-time.Nanosecond)).Format(layout)))
}

// boundary returns the start of the next day, week or month, whichever suits the distance between the slots of t. It leaves
// at least a day for the deploy.
func boundary(t timeline, now time.Time) time.Time {
	const day = 24 * time.Hour
	next := t.after(now)
	distance := t.after(next).Sub(next)
	earliest := now.Add(day).In(next.Location())
	year, month, date := earliest.Date()
	switch {
	case distance > 27*day:
		month, date = month+1, 1
	case distance > 6*day:
		date += 7 - (int(earliest.Weekday())+6)%7 // Monday
	default:
		date++
	}
	return time.Date(year, month, date, 0, 0, 0, 0, earliest.Location())
}

// maxSlots limits the slots that one transaction makes.
const maxSlots = 500

// advance moves s past its slots up to now, and returns the slots that get a job.
func (d *Declaration) advance(s *driver.Schedule, now time.Time) (due []time.Time, err error) {
	since := timestamp.Latest(s.LastSlot, s.StartedAt)
	slots, err := newTimeline(s.Versions, since)
	if err != nil {
		return nil, err
	}
	if d.latestOnly {
		since = slots.nearLast(since, now)
	}
	for s.NextSlot = slots.after(since); !s.NextSlot.After(now) && len(due) < maxSlots; s.NextSlot = slots.after(s.LastSlot) {
		if s.NextSlot.IsZero() {
			return nil, errors.New("the expression has no further slot")
		}
		if d.latestOnly {
			due = due[:0]
		}
		s.LastSlot = s.NextSlot
		due = append(due, s.LastSlot)
	}
	return due, nil
}
