// Package timeinput reads the times and durations that operators type or paste, for every flag and form field.
package timeinput

import (
	"cmp"
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/text/timestamp"
)

const day = 24 * time.Hour

var (
	errDuration = errors.New("must be a duration such as 30s, 90m, 1h30m or 7d")
	errTooLong  = errors.New("must be shorter than 292 years")
	errTime     = errors.New("must be an age (90m, 36h, 7d) or a time (2026-01-31, 2026-01-31 08:00, 2026-01-31T08:00:00Z)")
	errRemark   = errors.New("the text in parentheses could change the time: leave it out, and give a UTC offset, as in 2026-01-31 08:00+01:00")
)

var units = map[string]time.Duration{
	"ms": time.Millisecond, "s": time.Second, "sec": time.Second, "second": time.Second, "m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour, "d": day, "day": day, "w": 7 * day, "week": 7 * day, "y": 365 * day, "year": 365 * day,
}

var (
	part = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-zA-Z]+),? ?`)
	// withRemark is a time that is followed by text in parentheses.
	withRemark = regexp.MustCompile(`^(.*) \( ?([^()]*?) ?\)$`)
	// distance is the remark after a printed time.
	distance = regexp.MustCompile(`^(now|in \d+[smhdy]|\d+[smhdy] ago)$`)
	// zoneRemark is an offset, an abbreviation or a name of the time zone database.
	zoneRemark = regexp.MustCompile(`^(?:(?:UTC|GMT)? ?([+-]\d[\d:]*)|([A-Z]{2,5}|\w+/[\w/+-]+))$`)
	halfOfDay  = regexp.MustCompile(`(?i)^[ap]\.?m\.?$`)
	// withoutOffset is a date, with or without a clock time.
	withoutOffset = regexp.MustCompile(`^\d{4}-\d\d-\d\d([Tt ][\d:.,]+)?$`)
)

// Duration reads what time.ParseDuration does, and also days, weeks, years of 365 days, and units as words: "7d", "1 day 12h".
func Duration(text string) (time.Duration, error) {
	text = strings.Join(strings.Fields(text), " ")
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	var total float64
	for rest := text; ; {
		match := part.FindStringSubmatch(rest)
		if match == nil || match[2] == "M" { // That could be months.
			return 0, errDuration
		}
		name := strings.ToLower(match[2])
		unit, known := units[name]
		if !known && len(name) > 2 {
			unit, known = units[strings.TrimSuffix(name, "s")]
		}
		n, err := strconv.ParseFloat(match[1], 64)
		if err != nil || !known {
			return 0, errDuration
		}
		total += n * float64(unit)
		if total >= math.MaxInt64 {
			return 0, errTooLong
		}
		rest = rest[len(match[0]):]
		if rest == "" {
			return time.Duration(total), nil
		}
	}
}

// Time is a time that may depend on the present, which callers read from the database. The zero Time is unset.
type Time struct {
	at       time.Time
	ago      time.Duration
	relative bool
	midnight bool // the start of that day in UTC
}

// Parse reads a date, a time, an age ("90m", "3 days ago"), "now", "today" or "yesterday". A time without an offset is
// UTC, like every time that the project prints. An empty text is unset. Text in parentheses may follow, unless it could
// name another zone.
func Parse(text string) (Time, error) {
	if text == "" {
		return Time{}, nil
	}
	text = strings.Join(strings.Fields(text), " ")
	parts := withRemark.FindStringSubmatch(text)
	if parts == nil {
		return parse(text)
	}
	t, err := parse(parts[1])
	if err == nil && !t.allowsRemark(parts[1], parts[2]) {
		return Time{}, errRemark
	}
	return t, err
}

// allowsRemark reports whether t, which was read from text, means the same with the remark.
func (t Time) allowsRemark(text, remark string) bool {
	isAge := t.relative && !t.midnight
	assumesUTC := t.midnight || withoutOffset.MatchString(text)
	zone := zoneRemark.FindStringSubmatch(remark)
	switch {
	case isAge, distance.MatchString(remark):
		return true
	case assumesUTC:
		return timestamp.FitsZone(time.Time{}, remark)
	case halfOfDay.MatchString(remark):
		return false
	case zone != nil:
		return timestamp.FitsZone(t.at, cmp.Or(zone[1], zone[2]))
	}
	return true
}

func parse(text string) (Time, error) {
	switch strings.ToLower(text) {
	case "now":
		return Time{relative: true}, nil
	case "today":
		return Time{relative: true, midnight: true}, nil
	case "yesterday":
		return Time{relative: true, midnight: true, ago: day}, nil
	}
	switch t, err := timestamp.ParseStrict(completed(text)); {
	case errors.Is(err, timestamp.ErrTwoZones):
		return Time{}, err
	case err == nil && !t.IsZero():
		return Time{at: t}, nil
	}
	if d, err := Duration(strings.TrimSuffix(text, " ago")); err == nil && d > 0 {
		return Time{relative: true, ago: d}, nil
	}
	return Time{}, errTime
}

// completed adds the offset of UTC to a time that has none, and midnight to a date.
func completed(text string) string {
	switch parts := withoutOffset.FindStringSubmatch(text); {
	case parts == nil:
		return text
	case parts[1] == "":
		return text + "T00:00Z"
	}
	return text + "Z"
}

// IsSet reports whether t was parsed from a text.
func (t Time) IsSet() bool { return t != Time{} }

// At returns the time, or zero if t is unset.
func (t Time) At(now time.Time) time.Time {
	switch {
	case t.midnight:
		return now.Add(-t.ago).Truncate(day)
	case t.relative:
		return now.Add(-t.ago)
	}
	return t.at
}
