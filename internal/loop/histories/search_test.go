package histories

import (
	"crypto/sha256"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// search is all histories that continue a prefix with up to depth of some steps.
type search struct {
	setup  setup
	depth  int
	prefix string
	steps  string
}

// play runs one history, up to the first step that breaks a rule.
func play(t *testing.T, f *file, setup setup, history string) *state {
	t.Helper()
	s := &state{setup: setup, window: 7, verdict: exact}
	for step := range strings.FieldsSeq(history) {
		if s = s.after(t, f, step); s == nil {
			t.Fatalf("%s: %s does not apply", history, step)
		}
		if s.verdict != exact {
			break
		}
	}
	return s
}

// runsNoConsumer matches steps that cannot end a counterexample.
var runsNoConsumer = regexp.MustCompile(`^(wait|age|purge|window|rekey|hold)`)

// faults returns the histories that break a rule, without those that only add steps to another.
func (q search) faults(t *testing.T) (shortest []string) {
	f := newFile(t)
	level := []*state{play(t, f, q.setup, q.prefix)}
	seen := map[[sha256.Size]byte]bool{level[0].hash(): true}
	steps := strings.Fields(q.steps)
	for left := q.depth; left > 0; left-- {
		if left == 1 {
			steps = slices.DeleteFunc(steps, runsNoConsumer.MatchString)
		}
		var next []*state
		for _, from := range level {
			for _, step := range steps {
				switch s := from.after(t, f, step); {
				case s == nil, knownLimit(s):
				case s.verdict != exact:
					shortest = appendIfNew(shortest, string(s.verdict)+": "+s.history)
				case left > 1 && !seen[s.hash()]:
					seen[s.hash()] = true
					next = append(next, s)
				}
			}
		}
		level = next
	}
	t.Logf("depth %d: continued %d states", q.depth, len(seen))
	return shortest
}

func appendIfNew(faults []string, fault string) []string {
	if slices.ContainsFunc(faults, func(known string) bool { return isSubsequence(known, fault) }) {
		return faults
	}
	return append(faults, fault)
}

// isSubsequence reports whether long has all words of short, in their order.
func isSubsequence(short, long string) bool {
	rest := strings.Fields(short)
	for word := range strings.FieldsSeq(long) {
		if len(rest) > 0 && rest[0] == word {
			rest = rest[1:]
		}
	}
	return len(rest) == 0
}
