package cron

import (
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func mustRule(t *testing.T, expression, zone string) rule {
	t.Helper()
	r, err := parseRule(expression, zone)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// slotsOn returns the slots of a day, as the zone's clocks show them.
func slotsOn(t *testing.T, r rule, day string) (slots []string) {
	t.Helper()
	date, err := time.Parse(time.DateOnly, day)
	if err != nil {
		t.Fatal(err)
	}
	for slot := r.after(date.Add(-longestShift)); slot.Before(date.Add(2 * longestShift)); slot = r.after(slot) {
		if local := slot.In(r.zone); local.Format(time.DateOnly) == day {
			slots = append(slots, local.Format("15:04-07"))
		}
	}
	return slots
}

func TestSlotsWhenTheClocksChange(t *testing.T) {
	t.Parallel()
	const forward, back = "2027-03-28", "2027-10-31"
	for _, c := range []struct{ expression, zone, day, want string }{
		{"30 2 * * *", "Europe/Berlin", forward, "03:00+02"},
		{"30 2 * * *", "Europe/Berlin", back, "02:30+02"},
		{"0 2,3 * * *", "Europe/Berlin", forward, "03:00+02"},
		{"30 1-3 * * *", "Europe/Berlin", forward, "01:30+01 03:00+02 03:30+02"},
		{"*/30 2 * * *", "Europe/Berlin", back, "02:00+02 02:30+02"},
		{"30 1 * * *", "America/New_York", "2027-11-07", "01:30-04"},
		{"@daily", "America/Santiago", "2027-09-05", "01:00-03"},
		{"30 23 * * *", "America/Santiago", "2027-04-03", "23:30-03"},
		{"15 2 * * *", "Australia/Lord_Howe", "2027-10-03", "02:30+11"},
		{"0 0,1 * * *", "Africa/Cairo", "2023-04-28", "01:00+03"},
		{"0 9 * * *", "Pacific/Apia", "2011-12-31", "00:00+14 09:00+14"}, // The clocks skipped the whole day before.
		{"0 0 L * *", "Europe/Berlin", "2040-12-31", "00:00+01"},
		{"0 6 29 2 *", "UTC", "2104-02-29", "06:00+00"},
		{"0 6 13 * 5", "UTC", "2027-01-13", "06:00+00"}, // Either the day or the weekday may match.
		{"0 6 13 * 5", "UTC", "2027-01-15", "06:00+00"},
	} {
		if got := strings.Join(slotsOn(t, mustRule(t, c.expression, c.zone), c.day), " "); got != c.want {
			t.Errorf("%q in %s on %s: got %q, want %q", c.expression, c.zone, c.day, got, c.want)
		}
	}
	for expression, perHour := range map[string]int{"@hourly": 1, "30 * * * *": 1, "*/20 0-23 * * 0": 3} {
		r := mustRule(t, expression, "Europe/Berlin")
		if short, long := len(slotsOn(t, r, forward)), len(slotsOn(t, r, back)); short != 23*perHour || long != 25*perHour {
			t.Errorf("%q runs %d and %d times", expression, short, long)
		}
	}
}

// A process may start at any time, so the next slot must not depend on the point from which it is computed.
func TestAnyStartFindsTheSameSlots(t *testing.T) {
	t.Parallel()
	for zone, change := range map[string]string{
		"Europe/Berlin": "2027-10-31", "America/New_York": "2027-03-14", "Australia/Lord_Howe": "2027-04-04", "America/Havana": "2027-11-07", "Pacific/Apia": "2011-12-30",
	} {
		for _, expression := range []string{"30 2 * * *", "*/20 0-3 * * *", "10,50 * * * *", "0 * * * 0", "45 1 * * *"} {
			r := mustRule(t, expression, zone)
			day, _ := time.Parse(time.DateOnly, change)
			start, end := day.Add(-longestShift), day.Add(longestShift)
			slots := []time.Time{r.after(start)}
			for last := slots[0]; !last.After(end); last = slots[len(slots)-1] {
				slots = append(slots, r.after(last))
			}
			for at := start; at.Before(end); at = at.Add(7 * time.Minute) {
				if got, want := r.after(at), slots[slices.IndexFunc(slots, at.Before)]; !got.Equal(want) {
					t.Fatalf("%q in %s after %v: got %v, want %v", expression, zone, at, got, want)
				}
			}
		}
	}
}

func TestADailySlotComesOnceEveryDay(t *testing.T) {
	t.Parallel()
	for _, zone := range []string{"Europe/Berlin", "Europe/Dublin", "America/Santiago", "Africa/Casablanca", "Australia/Lord_Howe", "Asia/Kathmandu"} {
		for _, expression := range []string{"0 0 * * *", "30 1 * * *", "30 2 * * *", "30 23 * * *"} {
			r := mustRule(t, expression, zone)
			slot := r.after(time.Date(2027, 12, 20, 0, 0, 0, 0, time.UTC))
			for range 400 {
				next := r.after(slot)
				if year, month, day := slot.In(r.zone).Date(); next.In(r.zone).Day() != time.Date(year, month, day+1, 0, 0, 0, 0, time.UTC).Day() {
					t.Fatalf("%q in %s: %v follows %v", expression, zone, next.In(r.zone), slot.In(r.zone))
				}
				slot = next
			}
		}
	}
}
