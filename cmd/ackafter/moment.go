package main

import (
	"fmt"
	"time"
)

// momentLayout is the format of times in text output.
const momentLayout = "2006-01-02 15:04:05 UTC"

// moment formats t in UTC with its distance from now. It is empty for a zero t.
func moment(t, now time.Time) string {
	if t.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s (%s)", t.UTC().Format(momentLayout), distance(t, now))
}

// distance formats t relative to now, in the largest unit that fits: "3m ago", "in 6d", "now".
func distance(t, now time.Time) string {
	d := now.Sub(t)
	if d.Abs() < time.Second {
		return "now"
	}
	if d < 0 {
		return "in " + span(-d)
	}
	return span(d) + " ago"
}

// span formats d in its largest unit. It rounds, so that a new window of 7 days does not show as 6d.
func span(d time.Duration) string {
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

// jsonTime is t for JSON: in UTC, null when unknown.
func jsonTime(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	t = t.UTC()
	return &t
}
