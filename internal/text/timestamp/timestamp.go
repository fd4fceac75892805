// Package timestamp reads RFC 3339 times and their common variants, compares optional times, and recognizes placeholders for "no time".
package timestamp

import (
	"cmp"
	"errors"
	"regexp"
	"time"
)

// The errors of Parse. They never quote the text.
var (
	errSyntax   = errors.New("must be a time as in RFC 3339")
	errNoOffset = errors.New(`must be a time as in RFC 3339: it has no UTC offset, such as "Z" or "+02:00"`)
)

var variant = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)[Tt ](\d\d:\d\d)(:\d\d(?:[.,]\d+)?)?` +
	`(?: ?([Zz]|UTC|GMT|([+-]\d\d)(?::?(\d\d))?)(?:\[[\w/+:-]+\]| [A-Z]{3,5}| [+-]\d\d(?:\d\d)?)?)?` +
	`(?: m=[+-][\d.]+)?$`) // Go's Time.String ends with the monotonic clock.

// Parse reads a time with a UTC offset. Beyond RFC 3339 it accepts a space for the "T",
// missing seconds, the offsets +0200, +02 and UTC, and a zone name after the offset.
func Parse(text string) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339Nano, text); err == nil {
		return t, nil
	}
	parts := variant.FindStringSubmatch(text)
	if parts == nil {
		return time.Time{}, errSyntax
	}
	date := parts[1]
	clock := parts[2]
	seconds := parts[3]
	zone := parts[4]
	zoneHours := parts[5]
	zoneMinutes := parts[6]
	if zone == "" {
		return time.Time{}, errNoOffset
	}
	t, err := time.Parse(time.RFC3339Nano, date+"T"+clock+cmp.Or(seconds, ":00")+cmp.Or(zoneHours, "+00")+":"+cmp.Or(zoneMinutes, "00"))
	if err != nil {
		return time.Time{}, errSyntax
	}
	return t, nil
}
