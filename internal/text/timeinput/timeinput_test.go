package timeinput_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timeinput"
)

const day = 24 * time.Hour

func TestDuration(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]time.Duration{
		"0": 0, "-1s": -time.Second, "250ms": 250 * time.Millisecond, "168h0m0s": 7 * day, "7d": 7 * day, "7D": 7 * day, "1.5d": 36 * time.Hour,
		"1d12h": 36 * time.Hour, " 1 day, 12 hours\r\n": 36 * time.Hour, "90 mins": 90 * time.Minute, "2w": 14 * day, "1y": 365 * day, "2\u00a0h": 2 * time.Hour,
	} {
		if got, err := timeinput.Duration(text); got != want || err != nil {
			t.Errorf("%q: %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "7", "d", "1M", "1 month", "1,5h", "7d!", "300y", "99999999999999999999d", "1ds"} {
		if got, err := timeinput.Duration(text); err == nil {
			t.Errorf("%q is accepted as %v", text, got)
		}
	}
}

func TestParse(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 12, 25, 10, 0, 0, 0, time.UTC)
	now, midnight := at.Add(day).In(time.FixedZone("east", 15*3600)), at.Add(-10*time.Hour)
	for text, want := range map[string]time.Time{
		"": {}, "2026-12-25T10:00:00Z": at, "2026-12-25 10:00:00 UTC": at, "2026-12-25 10:00:00 UTC (1d ago)": at, "2026-12-25T10:00:00.000Z": at,
		"2026-12-25 11:00:00+01": at, "2026-12-25 10:00": at, "2026-12-25T10:00": at, " 2026-12-25  10:00:00\r": at, "2026-12-25": midnight,
		"24h": at, "1d": at, "1d ago": at, "1 day ago": at, "now": now,
		"2026-12-25T10:00Z": at, "2026-12-25t10:00:00z": at, "2026-12-25T05:30:00-04:30": at, "2026-12-25T10:00:00.000000005Z": at.Add(5),
	} {
		if got, err := timeinput.Parse(text); err != nil || !got.At(now).Equal(want) || got.IsSet() == want.IsZero() {
			t.Errorf("%q: %v, %v; want %v", text, got.At(now), err, want)
		}
	}
	// The order of day and month, the unit of a number and the offset of a zone's name would be guesses.
	for _, text := range []string{" ", "01/02/2026", "1766656800", "2026-12-25 10:00 CST", "2026-02-30", "10:00", "0s", "-1h", "0001-01-01", "in 5m", "Yesterday", "today"} {
		if got, err := timeinput.Parse(text); err == nil {
			t.Errorf("%q is accepted as %v", text, got.At(now))
		}
	}
}

func TestParseWithZonesAndRemarks(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 12, 30, 3, 0, 0, 0, time.UTC)
	for _, text := range []string{
		"2026-12-30 03:00 (in 6d)", "2026-12-30 03:00:00 UTC (now)", "2026-12-30 03:00:00 +0000 UTC", "2026-12-30 03:00 UTC",
		"2026-12-30 04:00+01:00", "2026-12-30 04:00:00 +0100", "2026-12-30 04:00:00 +01:00", "2026-12-30T02:00:00-0100",
	} {
		if got, err := timeinput.Parse(text); err != nil || !got.At(at.Add(time.Hour)).Equal(at) {
			t.Errorf("%q: %v, %v; want %v", text, got.At(at.Add(time.Hour)), err, at)
		}
	}
	for _, text := range []string{
		"2026-12-30 03:00 (CET)", "2026-12-30 03:00 (Europe/Berlin)", "2026-12-30 03:00 (UTC+1)", "2026-12-30 03:00 (+01:00)", "2026-12-30 03:00 (local time)",
		"2026-12-30 03:00 (pm)", "2026-12-30 (CET)", "2026-12-30 (03:00)", "today (CET)", "yesterday (14:00)", "2026-12-30 03:00 CET", "2026-12-30 03:00 PM",
		"2026-12-30 03:00 UTC +01", "2026-12-30 03:00 GMT +0100", "2026-12-30 03:00 GMT+1", "2026-12-30 03:00 UTC CET", "2026-12-30 03:00:00 +0000 CET",
		"2026-12-30 03:00 UTC (CET)", "2026-12-30 03:00Z (+01:00)", "2026-12-30 03:00 UTC PM", "2026-12-30 03:00+01 PM", "2026-12-30 03:00+01 (PM)",
		"2026-12-30 03:00 +01 +02", "2026-12-30 03:00 (CET) (1d ago)", "2026-12-30 03:00:00 UTC +01", "2026-12-30 03:00:00 CET", "2026-12-30T03:00 01:00",
		"2026-12-30 03:00 (UTC)", "2026-12-30 03:00 (gmt)", "2026-12-30 03:00 (+00:00)", "2026-12-30 04:00+01:00 (CET)", "2026-12-30 04:00:00 +0100 CET",
		"2026-12-30 06:00:00 +0300 +03 m=+0.5", "2026-12-30T04:00+01:00[Europe/Berlin]", "2026-12-30 04:00+01 (UTC+01:00)", "2026-12-30T03:00Z (first alert)", "1h (CET)",
	} {
		if got, err := timeinput.Parse(text); err == nil || !strings.Contains(err.Error(), "2026-01-31 08:00+01:00") {
			t.Errorf("%q: %v, %v; want an error with the accepted forms", text, got.At(at), err)
		}
	}
}

func TestParseReadsPrintedTimes(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 30, 3, 0, 0, 0, time.UTC)
	for _, at := range []time.Time{now, now.Add(-time.Second), now.Add(time.Minute), now.Add(-time.Hour), now.Add(6 * day), now.AddDate(7000, 0, 0), now.AddDate(-500, 0, 0)} {
		text := display.Moment(at, now)
		if got, err := timeinput.Parse(text); err != nil || !got.At(now.Add(day)).Equal(at) {
			t.Errorf("%q: %v, %v", text, got.At(now.Add(day)), err)
		}
	}
}
