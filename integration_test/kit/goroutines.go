package kit

import (
	"context"
	"runtime"
	"runtime/pprof"
	"strings"
	"testing"
	"time"
)

// labelled runs f so that the goroutines that it starts, and those that they start,
// are counted by goroutinesOf.
func labelled(t *testing.T, name string, f func()) {
	t.Helper()
	pprof.Do(t.Context(), pprof.Labels("goroutinesOf", name), func(context.Context) { f() })
}

// Settled waits until the number of goroutines does not change any more.
func Settled(t *testing.T) int {
	t.Helper()
	var last, since = 0, time.Now()
	Eventually(t, time.Minute, "no goroutine comes or goes", func() bool {
		if n := runtime.NumGoroutine(); n != last {
			last, since = n, time.Now()
		}
		return time.Since(since) > 500*time.Millisecond
	})
	return last
}

// SettledAt waits until there are no more goroutines than before, and returns how
// many there are. When there are fewer, one of an earlier test has ended: that is
// the measure from then on.
func SettledAt(t *testing.T, baseline int) int {
	t.Helper()
	limit := time.Now().Add(time.Minute)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for runtime.NumGoroutine() > baseline {
		if time.Now().After(limit) {
			t.Fatalf("%d goroutines, %d before:\n%s", runtime.NumGoroutine(), baseline, Stacks())
		}
		<-tick.C
	}
	return min(baseline, Settled(t))
}

func Stacks() string {
	var b strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&b, 1)
	return b.String()
}
