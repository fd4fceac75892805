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
	r.write(&text, "run quick", "-short")
	for _, want := range []string{
		"2  a server in SAMPLE (sample)\nTo get the servers",
		"1  nothing: they do not apply",
		"sample TestCrashes (did not finish)\n",
		"sample TestFails/a/b\n",
		"  run quick tools/testreport/testdata/sample -run '^TestFails$/^a$/^b$' -short\n",
		"  run quick tools/testreport/testdata/sample -short\n",
		"\n1 passed, 2 failed, 3 skipped\n",
	} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, &text)
		}
	}
}

func TestArgumentsSurviveTheShell(t *testing.T) {
	t.Parallel()
	id := testID{Package: strings.TrimSuffix(module, "/"), Test: "TestA/the_caller's_(a|b)"}
	got := output(t, "bash", "-c", "printf '%s ' "+id.arguments())
	if want := `. -run ^TestA$/^the_caller's_\(a\|b\)$ `; got != want {
		t.Errorf("got %s, want %s", got, want)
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
