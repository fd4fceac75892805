package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// insertRiskyDeadLetters stores dead letters of billing, whose window is 7 days, and of audit, whose keys never expire.
func (term *terminal) insertRiskyDeadLetters() {
	const day = 24 * time.Hour
	term.must("migrate", "up")
	term.insertConsumer("billing", "json:id;v1")
	term.exec(fmt.Sprint("update inbox_consumers set retention_us = ", (7 * day).Microseconds()))
	term.insertConsumer("audit", "json:id;v1")
	for _, row := range []parkedRow{
		{id: 1, consumer: "billing", reason: "permanent error", parked: ago(4 * day)},
		{id: 2, consumer: "billing", reason: "outside window", parked: ago(time.Hour)},
		{id: 3, consumer: "billing", reason: "outside window", parked: ago(9 * day)},
		{id: 4, consumer: "billing", reason: "permanent error", parked: ago(8 * day), updated: ago(time.Hour)},
		{id: 5, consumer: "billing", reason: "invalid key", parked: ago(8 * day)},
		{id: 6, consumer: "billing", reason: "conflict", parked: ago(5 * day), eventTime: ago(8 * day)},
		{id: 7, consumer: "audit", reason: "permanent error", parked: ago(20 * day)},
	} {
		row.key = fmt.Sprint("K", row.id)
		row.state = "dead"
		term.insertParked(row)
	}
}

func TestRetryWarnsOfDoubles(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.insertRiskyDeadLetters()
		preview := func(line string) output { return term.run(strings.Fields("dead retry --dry-run " + line)...) }
		preview("--consumer billing").expect(t, exitOK, "2 dead letters outside the window", "2 dead letters older than the window")
		preview("--all --limit 2").expect(t, exitOK, "1 dead letter outside the window", "--skip-outside-window")
		term.run("dead", "retry", "--dry-run", "--reason", "outside window").expect(t, exitOK, "2 dead letters outside the window")
		preview("4").expect(t, exitOK, "1 dead letter older than the window")
		preview("5").expect(t, exitOK, "a second retry runs it")
		preview("6").expect(t, exitOK, "1 dead letter older than the window")
		preview("1 7").lacks(t, "warning")
		preview("2 --skip-outside-window").expect(t, exitUsage, "cannot be used")
		term.run("dead", "discard", "--all", "--dry-run", "--json").lacks(t, "window\":", "warning")

		o := term.run("dead", "retry", "--all", "--json")
		o.expect(t, exitOK, `"count": 6`, `"outside_window": 2`, `"older_than_window": 2`)
		if !strings.HasPrefix(o.stderr, "warning: ") || strings.Contains(o.stdout, "warning") {
			t.Errorf("stdout %q, stderr %q", o.stdout, o.stderr)
		}
	})
}

func TestRetryAsksAtATerminal(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		flags, answer, want string
		code                int
		retried             []int64
	}{
		"refused":      {"--all", "no\n", "nothing was changed", exitFailure, nil},
		"confirmed":    {"--since 5h", "yes\n", `Type "yes"`, exitOK, []int64{2}},
		"an old one":   {"4", "", "older than the window", exitFailure, nil},
		"with --yes":   {"--since 5h --yes", "", "warning", exitOK, []int64{2}},
		"with --json":  {"--since 5h --json", "", "warning", exitOK, []int64{2}},
		"a dry run":    {"--all --dry-run", "", "warning", exitOK, nil},
		"they're left": {"--since 6d --skip-outside-window", "", "skipped 1: outside window (look", exitOK, []int64{1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			term := onSQLite(t)
			term.insertRiskyDeadLetters()
			term.interactive = true
			term.stdin = strings.NewReader(c.answer)
			term.run(strings.Fields("dead retry "+c.flags)...).expect(t, c.code, c.want)
			if got := term.ids("--state", "retry"); !slices.Equal(got, c.retried) {
				t.Errorf("retried %v, want %v", got, c.retried)
			}
		})
	}
}

// Cron gives a job this device as its input.
func TestNullDeviceIsNoTerminal(t *testing.T) {
	t.Parallel()
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	if isTerminal(null) {
		t.Error("it counts as a terminal")
	}
}
