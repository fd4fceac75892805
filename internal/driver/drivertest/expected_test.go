package drivertest_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// ruleLimit only ends a rule that hangs. No mutant may depend on it.
const ruleLimit = 3 * time.Minute

const expectedFile = "testdata/mutants.txt"

func caseName(mutant, rule string) string { return strings.ReplaceAll(mutant+"/"+rule, " ", "_") }

// expectedFailures returns the patterns for hasFailure, by caseName.
func expectedFailures(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile(expectedFile)
	if err != nil {
		t.Fatal(err)
	}
	expected := map[string]string{}
	for line := range strings.Lines(string(text)) {
		name, pattern, _ := strings.Cut(line, " ")
		if name != "#" {
			expected[name] = strings.TrimSpace(pattern)
		}
	}
	return expected
}

// hasFailure reports whether a failure contains the pattern, in which * stands for any text. A failure
// that names a context's deadline does not count.
func hasFailure(failures []string, pattern string) bool {
	want := regexp.MustCompile("(?s)" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*"))
	return slices.ContainsFunc(failures, func(failure string) bool {
		return want.MatchString(failure) && !strings.Contains(failure, "deadline exceeded")
	})
}

func TestEveryMutantHasItsExpectedFailures(t *testing.T) {
	t.Parallel()
	expected := expectedFailures(t)
	for name, m := range allMutants() {
		for _, rule := range m.rules {
			if expected[caseName(name, rule)] == "" {
				t.Errorf("%s lacks %s", expectedFile, caseName(name, rule))
			}
			delete(expected, caseName(name, rule))
		}
	}
	for name := range expected {
		t.Errorf("%s has the unknown case %s", expectedFile, name)
	}
}

func TestOnlyTheExpectedFailureIsACatch(t *testing.T) {
	t.Parallel()
	for failure, want := range map[string]bool{
		"Commit: <nil>, want ErrNotCommitted":                              true,
		"Commit: timeout: context deadline exceeded, want ErrNotCommitted": false,
		"Begin: too many clients":                                          false,
	} {
		if got := hasFailure([]string{failure}, "Commit: *, want ErrNotCommitted"); got != want {
			t.Errorf("%q counts: %v, want %v", failure, got, want)
		}
	}
}
