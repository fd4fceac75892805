package main

import (
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/text/display"
)

func TestGrouped(t *testing.T) {
	t.Parallel()
	for in, want := range map[int64]string{0: "0", 999: "999", 1000: "1,000", 1234567: "1,234,567", -999: "-999", -1000: "-1,000"} {
		if got := display.Grouped(in); got != want {
			t.Errorf("%d: got %s, want %s", in, got, want)
		}
	}
	if got := counted(1, "key"); got != "1 key" {
		t.Error(got)
	}
	if got := counted(countLimit, "key"); got != "at least 1,000,000 keys" {
		t.Error(got)
	}
}

// Cells cannot break a table.
func TestTableIsOneLineARow(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	table := newTable(&b)
	table.row("a", "b\nc\td")
	table.row("longer", "")
	table.flush()
	if want := "a       b\\nc\\td\nlonger\n"; b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}
