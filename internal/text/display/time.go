package display

import (
	"fmt"
	"math"
	"time"
)

// MomentLayout is the format of times in text output.
const MomentLayout = "2006-01-02 15:04:05 UTC"

// Moment formats t in UTC with its distance from now. It is empty for a zero t.
func Moment(t, now time.Time) string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s (%s)", t.UTC().Format(MomentLayout), Distance(t, now))
}

// Distance formats t relative to now, in the largest unit that fits: "3m ago", "in 6d", "now".
func Distance(t, now time.Time) string {
	d := now.Sub(t)
	if d.Abs() == math.MaxInt64 { // A Duration holds 292 years.
		if years := t.Year() - now.Year(); years > 0 {
			return fmt.Sprintf("in %dy", years)
		}
		return fmt.Sprintf("%dy ago", now.Year()-t.Year())
	}
	if d.Abs() < time.Second {
		return "now"
	}
	if d < 0 {
		return "in " + Span(-d)
	}
	return Span(d) + " ago"
}

// Span formats d in its largest unit. It rounds, so that a new window of 7 days does not show as 6d.
func Span(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d.Round(time.Second) < time.Minute:
		return fmt.Sprintf("%ds", d.Round(time.Second)/time.Second)
	case d.Round(time.Minute) < time.Hour:
		return fmt.Sprintf("%dm", d.Round(time.Minute)/time.Minute)
	case d.Round(time.Hour) < day:
		return fmt.Sprintf("%dh", d.Round(time.Hour)/time.Hour)
	}
	return fmt.Sprintf("%dd", d.Round(day)/day)
}
