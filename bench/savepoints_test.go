package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testenv"
)

func TestSavepoints(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	r, err := measureSavepoints(t.Context(), servers.PostgresDurable(t), timedOptions{time: 50 * time.Millisecond, reps: 1})
	if err != nil {
		t.Fatal(err)
	}
	for i, of := range r.Results {
		if of.Savepoints != savepointCounts[i] || of.PerSecond <= 0 || of.Ratio <= 0 || len(of.Runs) != 1 {
			t.Errorf("result %+v", of)
		}
	}
	var table bytes.Buffer
	if err := r.writeTable(&table); err != nil || strings.Count(table.String(), "x\n") != len(savepointCounts) {
		t.Errorf("table (error %v):\n%s", err, &table)
	}
}

func TestParseTimed(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ args, want string }{
		{"", ""},
		{"-time 1s -reps 1 -json -o x", ""},
		{"-time 0s", "-time = 0s: must be above 0"},
		{"-time 2h", "-time = 2h0m0s"},
		{"-reps 0", "-reps = 0"},
		{"x", `unknown argument "x"`},
	} {
		checkParse(t, row.args, row.want, func(args []string) error {
			_, err := parseTimed("savepoints", args, t.Output())
			return err
		})
	}
}

func checkParse(t *testing.T, args, want string, parse func([]string) error) {
	t.Helper()
	err := parse(strings.Fields(args))
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
		t.Errorf("parse %q: %v, want %q", args, err, want)
	}
}
