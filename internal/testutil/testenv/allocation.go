package testenv

import (
	"runtime/metrics"
	"testing"
)

// BoundAllocation fails the test if parse allocates more than limit bytes plus 1 MiB, which
// covers fixed costs and the counter's granularity. The counter is that of the whole
// process, so the test must not be parallel.
func BoundAllocation(tb testing.TB, limit int, parse func()) {
	tb.Helper()
	var used uint64
	for range 3 { // The fuzzing engine and the garbage collector can move the counter, too.
		before := allocated()
		parse()
		used = allocated() - before
		if float64(used) <= float64(limit)+1<<20 {
			return
		}
	}
	tb.Errorf("allocated %d bytes, want at most %d", used, limit)
}

func allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
