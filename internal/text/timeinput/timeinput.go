// Package timeinput reads the times and durations that operators type or paste, for every flag and form field.
package timeinput

import (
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
)

var units = map[string]time.Duration{
	"ms": time.Millisecond, "s": time.Second, "sec": time.Second, "second": time.Second, "m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour, "d": day, "day": day, "w": 7 * day, "week": 7 * day, "y": 365 * day, "year": 365 * day,
}

var (
	part = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-zA-Z]+),? ?`)
	// distance is the "(3m ago)" after a printed time.
	distance = regexp.MustCompile(` \([^()]*\)$`)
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
// UTC, like every time that the project prints. An empty text is unset.
func Parse(text string) (Time, error) {
	if text == "" {
		return Time{}, nil
	}
	text = distance.ReplaceAllString(strings.Join(strings.Fields(text), " "), "")
	switch strings.ToLower(text) {
	case "now":
		return Time{relative: true}, nil
	case "today":
		return Time{relative: true, midnight: true}, nil
	case "yesterday":
		return Time{relative: true, midnight: true, ago: day}, nil
	}
	for _, missing := range []string{"", "Z", "T00:00Z"} {
		if t, err := timestamp.Parse(text + missing); err == nil && !t.IsZero() {
			return Time{at: t}, nil
		}
	}
	if d, err := Duration(strings.TrimSuffix(text, " ago")); err == nil && d > 0 {
		return Time{relative: true, ago: d}, nil
	}
	return Time{}, errTime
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
