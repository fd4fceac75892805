package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A day on which a handler was broken, and its replay.
func Example() {
	if err := run(context.Background(), os.Stdout, ""); err != nil {
		fmt.Println(err)
	}
	// Output:
	// the day, with the broken handler: 24 run, 0 replays
	//   bookings: 24 in EUR, 0 in CHF
	// plan of a replay: 0 new, 24 replays, 0 conflicts
	// undo: 6 keys are gone, and their bookings wait for the replay
	//   bookings: 24 in EUR, 0 in CHF
	// plan of a replay: 6 new, 18 replays, 0 conflicts
	// replay of the whole day, with the mended handler: 6 run, 18 replays
	//   bookings: 18 in EUR, 6 in CHF
}

// The day cannot happen a second time in one folder.
func TestDayTwice(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := run(t.Context(), io.Discard, dir, "day"); err != nil {
		t.Fatal(err)
	}
	if err := run(t.Context(), io.Discard, dir, "day"); err == nil || !strings.Contains(err.Error(), "name a new folder with -dir") {
		t.Errorf("the second time: %v", err)
	}
}

// The same day from the command line.
func TestCommandLine(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	plan := func(want ...string) {
		t.Helper()
		command := exec.CommandContext(t.Context(), "go", "run", "../../cmd/ackafter", "replay", "plan", "file:"+filepath.Join(dir, "day.jsonl"), "--consumer", "billing",
			"--database", "sqlite:"+filepath.Join(dir, "shop.db"))
		out, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		text := strings.Join(strings.Fields(string(out)), " ")
		for _, w := range want {
			if !strings.Contains(text, w) {
				t.Errorf("the plan lacks %q:\n%s", w, out)
			}
		}
	}
	step := func(name string) {
		t.Helper()
		var out bytes.Buffer
		if err := run(t.Context(), &out, dir, name); err != nil {
			t.Fatalf("%v\n%s", err, out.String())
		}
	}
	step("day")
	plan("new 0 the", "replay 24 already", "outside_window 0 its")
	step("undo")
	plan("new 6 the", "replay 18 already", "outside_window 0 its")
	step("replay")
	plan("new 0 the", "replay 24 already")
}

// A check that cannot fail would be worth nothing.
func TestCheckNotices(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	dir := t.TempDir()
	if err := run(t.Context(), &out, dir, "day", "replay"); err == nil || !strings.Contains(err.Error(), "expected 18 in EUR") {
		t.Errorf("a replay without undo: %v\n%s", err, out.String())
	}
	if err := run(t.Context(), &out, dir, "fly"); err == nil {
		t.Error("an unknown step is no error")
	}
}
