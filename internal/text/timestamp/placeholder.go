package timestamp

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// ErrPlaceholder marks the error of a time that its producer has left unset. The inbox handles such a
// message without an event time.
var ErrPlaceholder = errors.New(`is a placeholder for "no time"`)

// IsPlaceholder reports whether producers write t to mean "no time":
//
//   - Any time up to the Unix epoch. That covers 0, -1, and the zero or minimum time of every platform.
//   - The first midnight of 1970 in a zone west of UTC, and MySQL's lowest TIMESTAMP, one second after the epoch.
//   - The last day of the year 9999 in any zone, which is the maximum of .NET, Python and SQL.
//   - The limits of 32 and 64 bits, and Go's zero time after it has overflowed them.
//
// Other times in 1970 are kept: a time that is read in the wrong unit still orders its messages.
func IsPlaceholder(t time.Time) bool {
	const westmost, eastmost, zoneStep = 12 * time.Hour, 14 * time.Hour, 15 * time.Minute
	const goZero32, goZeroUnsigned = 2288912640, 11651379494
	switch s := t.Unix(); {
	case s == math.MaxInt32, s == math.MaxUint32, s == goZero32, s == goZeroUnsigned, s >= math.MaxInt64/1000:
		return true
	}
	end := time.Date(10_000, time.January, 1, 0, 0, 0, 0, time.UTC)
	since := t.Sub(time.Unix(0, 0))
	isLocalEpoch := since <= westmost && since%zoneStep == 0
	isLastDay := !t.Before(end.Add(-24*time.Hour-eastmost)) && !t.After(end.Add(westmost))
	return since <= 0 || since == time.Second || isLocalEpoch || isLastDay
}

// OrZero returns t, or the zero time if t is a placeholder.
func OrZero(t time.Time) time.Time {
	if IsPlaceholder(t) {
		return time.Time{}
	}
	return t
}

// placeholderText matches the placeholders that are neither a number up to zero nor a valid date.
var placeholderText = regexp.MustCompile(`^(?i:` +
	`|null|nil|<nil>|none|undefined|false|nan|nat|[+-]?infinity` +
	`|9223372036854775807|18446744073709551615` + // the highest 64-bit integers
	`|0000-00-00.*` + // MySQL
	`|[+-]?\d{9,10}-\d\d-\d\d.*|-\d{4,6}-\d\d-\d\d.*|\+275760-09-13.*` + // the limits of Java and JavaScript, and negative years
	`|/Date\((?:0|-\d+)(?:[+-]\d{4})?\)/` + // older serializers of .NET
	`)$`)

// IsPlaceholderText reports whether text means "no time", in whatever format real times are written. A
// placeholder needs no offset, and no time of day.
func IsPlaceholderText(text string) bool {
	text = strings.TrimSpace(text)
	n, err := strconv.ParseFloat(text, 64)
	notPositive := err == nil && n <= 0
	if notPositive || placeholderText.MatchString(text) {
		return true
	}
	for _, missing := range [...]string{"", "Z", "T00:00Z"} {
		if t, err := Parse(text + missing); err == nil {
			return IsPlaceholder(t)
		}
	}
	return false
}
