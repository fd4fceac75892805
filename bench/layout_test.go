package main

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testenv"
)

// Every layout takes new keys and knows those that are there: measureLayouts
// fails where one does not.
func TestLayouts(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	r, err := measureLayouts(t.Context(), servers.PostgresDurable(t), layoutOptions{rows: []int64{minLayoutRows}, reps: 1, only: []string{"hash", "brin", "parts16"}}, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	var table, document bytes.Buffer
	if err := r.writeTable(&table); err != nil {
		t.Fatal(err)
	}
	if err := output(r, true, t.TempDir()+"/x", &document); err != nil {
		t.Fatal(err)
	}
	var read layoutReport
	if err := json.Unmarshal(document.Bytes(), &read); err != nil || len(read.Results) != 3 {
		t.Fatalf("%d results, error %v:\n%s", len(read.Results), err, &table)
	}
	for _, f := range read.Results {
		if f.TableBytes < 1<<20 || f.IndexBytes < 1<<16 || f.Batch <= 0 || f.Single <= 0 || f.Result <= 0 || f.Known <= 0 || f.LookupMicros <= 0 || f.Purge <= 0 || f.IdlePurgeMillis <= 0 {
			t.Errorf("figures %+v", f)
		}
	}
}

func TestParseLayout(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ args, want string }{
		{"", ""},
		{"-rows 1e4,100000 -reps 1 -only text,hash -json -o x", ""},
		{"-rows 9999", "-rows = 9999: must be from 10000"},
		{"-rows x", `"x" is not a whole number`},
		{"-reps -1", "-reps = -1"},
		{"-only txt", `unknown name "txt"`},
		{"x", `unknown argument "x"`},
	} {
		checkParse(t, row.args, row.want, func(args []string) error {
			_, err := parseLayout(args, t.Output())
			return err
		})
	}
}
