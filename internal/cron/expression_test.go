package cron

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestExpressionsAsPeopleWriteThem(t *testing.T) {
	t.Parallel()
	for expression, want := range map[string]string{ // the first slots after 10 January 2027, a Sunday, at 12:00
		" 0\t9\u00a0* *  mon\r\n": "1/11 09:00, 1/18 09:00, 1/25 09:00",
		"00 09 ? jan 7":           "1/17 09:00, 1/24 09:00, 1/31 09:00",
		"0 9 * * SAT-MON":         "1/11 09:00, 1/16 09:00, 1/17 09:00",
		"0 23-1 * * ?":            "1/10 23:00, 1/11 00:00, 1/11 01:00",
		"0/25 13 * * *":           "1/10 13:00, 1/10 13:25, 1/10 13:50",
		"*/60 * * * *":            "1/10 13:00, 1/10 14:00, 1/10 15:00",
		"30/30 * * * *":           "1/10 12:30, 1/10 13:30, 1/10 14:30",
		"0 */24 * * *":            "1/11 00:00, 1/12 00:00, 1/13 00:00",
		"0 9 20 */12 *":           "1/20 09:00, 1/20 09:00, 1/20 09:00",
		"0 9 */7 * *":             "1/15 09:00, 1/22 09:00, 1/29 09:00",
		"0 9 15,l-2,L * *":        "1/15 09:00, 1/29 09:00, 1/31 09:00",
		"0 9 1-31/10 * MON":       "1/11 09:00, 1/18 09:00, 1/21 09:00",
		"0 9 */10 * MON":          "1/11 09:00, 2/1 09:00, 3/1 09:00", // After a *, the day and the weekday must both match.
		"0 9 8-14 * */7":          "2/14 09:00, 3/14 09:00, 4/11 09:00",
		"@midnight":               "1/11 00:00, 1/12 00:00, 1/13 00:00",
	} {
		h := newHistory(t, expression)
		r := mustRule(t, h.row.Versions[0].Expression, "UTC")
		var slots []string
		for slot := h.row.StartedAt; len(slots) < 3; {
			slot = r.after(slot)
			slots = append(slots, slot.Format("1/2 15:04"))
		}
		if got := strings.Join(slots, ", "); got != want {
			t.Errorf("%q: got %s, want %s", expression, got, want)
		}
	}
}

func TestAnInvalidExpressionNamesItsMistake(t *testing.T) {
	t.Parallel()
	for expression, want := range map[string]string{
		"0 0 9 * * ?":     "but has 6",
		"@WEEKLY":         "one of @hourly",
		"? 9 * * *":       `invalid minute "?"`,
		"H 9 * * *":       `invalid minute "H"`,
		"\ufeff0 9 * * *": `invalid minute "\ufeff0"`,
		"*/90 * * * *":    "must be 1 to 60",
		"*/0 * * * *":     "must be 1 to 60",
		"0 24 * * *":      `invalid hour "24": it takes only *, the values 0 to 23,`,
		"0 9 *-5 * *":     `invalid day "*-5"`,
		"0 9 15W * *":     `invalid day "15W": it takes only *, the values 1 to 31 or L,`,
		"0 9 L/2 * *":     `invalid day "L/2"`,
		"0 9 15,* * MON":  "part of a list",
		"0 9 1 0 *":       `invalid month "0"`,
		"0 9 * * 5#2":     `invalid weekday "5#2": it takes only *, the values 0 to 7 or SUN to SAT,`,
		"0 9 * * 5L":      `invalid weekday "5L"`,
		"0 9 * * 1,,3":    `invalid weekday "1,,3"`,
		"0 9 * * 1–5":     `invalid weekday "1\u20135"`,
		"0 9 31 4 *":      "matches no day",
	} {
		if _, err := Declare("report", expression, time.UTC, Options{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: %q is missing in: %v", expression, want, err)
		}
	}
}

func TestAnotherSpellingIsNoChange(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		stored, declared string
		isChange         bool
	}{
		{"0 0 * * 0", "@weekly", false},
		{"0 0 * * 0", "00 00 ? * 7", false},
		{"0 9 * * mon-fri", "0 9 * 1-12 1,2,3,4,5", false},
		{"*/15 * * * *", "0,15,30,45 0-23 * * *", false},
		{"0 9 l * *", "0 9 L * *", false},
		{"0 9 L * *", "0 9 L-1 * *", true},
		{"0 9 * * MON", "0 9 1-31 * MON", true},
		{"0 9 */10 * MON", "0 9 1-31/10 * MON", true},
	} {
		h := newHistory(t, c.stored)
		if err := h.start(january(11, 0), c.declared, Options{}); (err != nil) != c.isChange {
			t.Errorf("from %q to %q: %v", c.stored, c.declared, err)
		}
	}
}
