package differential_test

import (
	"context"
	"slices"
	"testing"
	"time"
)

func TestSameResult(t *testing.T) {
	t.Parallel()
	all := append(slices.Clone(owningEntries), "Claim")
	onEachTarget(t, func(t *testing.T, d *target) {
		for _, h := range slices.Concat(guards, caughtErrors, connectionState, libraries) {
			if h.on != nil && !h.on(d) {
				continue
			}
			t.Run(h.name, func(t *testing.T) { compare(t, d, h, all) })
		}
	})
}

// compare runs a habit in plain transactions, and then through each entry.
func compare(t *testing.T, d *target, h habit, entries []string) {
	t.Helper()
	numbers := make([]int, messages)
	for n := range numbers {
		numbers[n] = n
	}
	var plainStates []string
	hasRunPlain := false
	runPlain := func(t *testing.T) {
		hasRunPlain = true
		plainStates = runHabit(t, d, h, plain, numbers)
	}
	t.Run(plain, runPlain)
	withDuplicates := append(slices.Clone(numbers), 0, messages-1)
	for _, name := range entries {
		t.Run(name, func(t *testing.T) {
			if !hasRunPlain { // -run has selected only this entry.
				t.Run(plain, runPlain)
			}
			for _, state := range runHabit(t, d, h, name, withDuplicates) {
				if !slices.Contains(plainStates, state) {
					t.Errorf("a connection of the pool has %q; after plain transactions: %q", state, slices.Compact(slices.Clone(plainStates)))
				}
			}
		})
	}
}

// runHabit checks the rows that a habit leaves, and returns the states of the connections.
func runHabit(t *testing.T, d *target, h habit, entry string, numbers []int) []string {
	t.Helper()
	s := d.newService(t, h.handler, 0)
	must(t, deliver(t, s, entry, numbers...))
	got, runs, handled := d.read(t)
	if got != h.want {
		t.Errorf("%+v, want %+v", got, h.want)
	}
	if runs != messages || handled != messages {
		t.Errorf("%d runs of %d messages committed, want %d", runs, handled, messages)
	}
	return s.connectionStates()
}

func deliver(t *testing.T, s anyService, entry string, numbers ...int) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return s.entries()[entry](ctx, numbers)
}
