package ackafter_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// An exception to a released test changes one line or skips one subtest. Anything wider or stale is refused.
func TestReleasedExceptions(t *testing.T) {
	t.Parallel()
	skipWithoutModule(t, "tools")
	script, err := os.ReadFile("tools/except-released")
	if err != nil {
		t.Fatal(err)
	}
	const released = "func TestA(t *testing.T) {\n\twant(t, 1)\n\twant(t, 1)\n}\n"
	for name, row := range map[string]struct {
		list, output string
		isRefused    bool
	}{
		"one assertion":      {"reverted: why\nedit a_test.go:2 1) => &x, `\\n`)", "{\n\twant(t, &x, `\\n`)\n\twant(t, 1)\n}", false},
		"one subtest":        {"corrected: why\nskip TestA/*/b_(c)\n", `^TestA$/.*/^b_\(c\)$` + "\n" + released, false},
		"a whole test":       {"corrected: why\nskip TestA", "want skip TEST/SUBTEST", true},
		"all subtests":       {"corrected: why\nskip TestA/*", "must be a name", true},
		"a skip by an edit":  {"corrected: why\nedit a_test.go:1 { => { t.Skip()", "may not skip", true},
		"an unknown test":    {"corrected: why\nskip TestB/b", "no such", true},
		"the wrong line":     {"corrected: why\nedit a_test.go:1 want => got", "lacks the old text", true},
		"an ambiguous text":  {"corrected: why\nedit a_test.go:2 t => u", "twice", true},
		"the product's code": {"corrected: why\nedit a.go:2 1 => 2", "only tests", true},
		"no reason":          {"corrected: why\n\nskip TestA/b", "no reason", true},
		"an unknown reason":  {"flaky: why\nskip TestA/b", "unknown kind", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := exec.CommandContext(t.Context(), "bash", "-c", string(script)+"cat a_test.go")
			command.Dir = t.TempDir()
			command.Stdin = strings.NewReader(row.list)
			if err := os.WriteFile(filepath.Join(command.Dir, "a_test.go"), []byte(released), 0o600); err != nil {
				t.Fatal(err)
			}
			out, err := command.CombinedOutput()
			if isRefused := err != nil; isRefused != row.isRefused {
				t.Errorf("error %v, want a refusal: %t", err, row.isRefused)
			}
			if !strings.Contains(string(out), row.output) {
				t.Errorf("got %q, want %q in it", out, row.output)
			}
		})
	}
}
