package bench

import (
	"cmp"
	"flag"
	"slices"
	"strings"
	"testing"
	"time"
)

// The flags of all benchmarks. README.md says which of them each one reads.
var (
	eventsFlag = flag.Uint("events", 0, "messages in a pass; 0: the benchmark's default")
	repsFlag   = flag.Uint("reps", 0, "repetitions, of which the median counts; 0: the benchmark's default")
	timeFlag   = flag.Duration("time", 3*time.Second, "how long a pass lasts, if it has no fixed number of messages")
	onlyFlag   = flag.String("only", "", "contestants, or parts of BenchmarkOutbox, separated by commas; default all")

	latencyFlag      = flag.Duration("latency", 10*time.Second, "how long BenchmarkContestants measures latency, each time; 0: not at all")
	rttFlag          = flag.Duration("rtt", 0, "how much longer a round trip to PostgreSQL takes in BenchmarkContestants; not where memory is measured")
	memoryFlag       = flag.Bool("memory", true, "BenchmarkContestants measures the memory of consumers in processes of their own")
	onePartitionFlag = flag.Bool("one-partition", false, "BenchmarkContestants puts the backlog into one partition")
	profileFlag      = flag.String("profile", "", "folder for a CPU and an allocation profile of each contestant's last repetition")
	slowFlag         = flag.Uint("slow", 5000, "the backlog of BenchmarkOutbox for watermill and for one key")
	largeFlag        = flag.Bool("large", false, "BenchmarkEveryday compares with itself on a million keys and 20,000 dead letters")
)

func eventsOr(byDefault int) int { return cmp.Or(int(*eventsFlag), byDefault) }
func repsOr(byDefault int) int   { return cmp.Or(int(*repsFlag), byDefault) }

// selected returns the names of -only, or all known ones.
func selected(b *testing.B, known []string) []string {
	if *onlyFlag == "" {
		return known
	}
	names := strings.Split(*onlyFlag, ",")
	for _, name := range names {
		if !slices.Contains(known, name) {
			b.Fatalf("-only: unknown name %q: there are %s", name, strings.Join(known, ", "))
		}
	}
	return names
}
