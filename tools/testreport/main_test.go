package main

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestReportOfARealRun(t *testing.T) {
	t.Parallel()
	events, err := exec.CommandContext(t.Context(), "go", "test", "-json", "./testdata/sample").Output()
	if err == nil {
		t.Fatal("the sample passed")
	}
	r, err := read(strings.NewReader(string(events)))
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	r.write(&text)
	for _, want := range []string{
		"2  a server in SAMPLE (sample)\nTo get the servers",
		"1  nothing: they do not apply",
		"sample TestCrashes (did not finish)\n",
		"sample TestFails/a/b\n",
		"\n1 passed, 2 failed, 3 skipped\n",
	} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, &text)
		}
	}
}

// A build error or a goroutine leak fails a package but none of its tests.
func TestFailedPackageIsListed(t *testing.T) {
	t.Parallel()
	r, err := read(strings.NewReader(`{"Action":"start","Package":"p"} {"Action":"fail","Package":"p"}`))
	if err != nil || !slices.Equal(r.failed, []string{"p"}) {
		t.Errorf("got %+v, %v; want package p as the one failure", r, err)
	}
}
