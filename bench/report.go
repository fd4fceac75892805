package bench

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// report is the outcome of a run.
type report struct {
	Go         string
	System     string
	CPUs       int
	LoadBefore string // of the machine, over 1, 5 and 15 minutes; empty: unknown
	LoadAfter  string
	Postgres   string
	Settings   []setting
	Partitions int
	Events     int
	BodyBytes  int
	Workers    int
	Reps       int
	// RTT is the latency that was added to each round trip to PostgreSQL.
	RTT     time.Duration
	Results []*result
	// Repeated is how many passes of other contestants had wrong effects and were
	// done once more.
	Repeated int

	Latency []*latencyResult
	Memory  []*memoryResult
}

// setting is a setting of PostgreSQL.
type setting struct {
	Name  string
	Value string
}

// result holds the measurements of one pass over all repetitions.
type result struct {
	Name     string
	Title    string
	Baseline string
	// Median has the medians of each figure, Slowest and Fastest the bounds of
	// the messages a second.
	Median  figures
	Slowest float64
	Fastest float64
	// Ratio is the median, over the repetitions, of the messages a second
	// divided by those of the baseline in the same repetition; 0 when the
	// baseline was not run.
	Ratio float64
	ratioRange
	// Raw is the name of the pass with the same SQL without the framework, and
	// RawRatio the ratio to it; empty and 0 when there is none.
	Raw      string
	RawRatio float64
	Runs     []figures
}

func newReport(o options) *report {
	return &report{
		Go: runtime.Version(), System: runtime.GOOS + "/" + runtime.GOARCH, CPUs: runtime.NumCPU(), LoadBefore: load(),
		Partitions: partitions, Events: o.events, BodyBytes: bodySize, Workers: workers, Reps: o.reps, RTT: o.rtt,
	}
}

// load returns the machine's load averages, or "" without Linux's /proc.
func load() string {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return ""
	}
	return strings.Join(strings.Fields(string(b))[:3], " ")
}

// add records the figures of one repetition.
func (r *report) add(p pass, f figures) {
	of := r.result(p.name)
	if of == nil {
		of = &result{Name: p.name, Title: p.title, Baseline: p.baseline, Raw: p.raw}
		r.Results = append(r.Results, of)
	}
	of.Runs = append(of.Runs, f)
}

func (r *report) result(name string) *result {
	i := slices.IndexFunc(r.Results, func(of *result) bool { return of.Name == name })
	if i < 0 {
		return nil
	}
	return r.Results[i]
}

// conclude computes the medians and ratios. It sorts the results: new messages
// first, then replays, each in the order of the contestants. Some contestants
// may not have run.
func (r *report) conclude(contestants []chain) {
	r.LoadAfter = load()
	names := passNames(contestants)
	slices.SortFunc(r.Results, func(a, b *result) int {
		if a.Baseline != b.Baseline {
			return slices.Index(names, a.Baseline) - slices.Index(names, b.Baseline)
		}
		return slices.Index(names, a.Name) - slices.Index(names, b.Name)
	})
	for _, of := range r.Results {
		over := func(value func(figures) float64) []float64 {
			var values []float64
			for _, f := range of.Runs {
				values = append(values, value(f))
			}
			return values
		}
		rates := over(func(f figures) float64 { return f.PerSecond })
		of.Slowest, of.Fastest = slices.Min(rates), slices.Max(rates)
		of.Median = figures{
			PerSecond:       median(rates),
			Seconds:         median(over(func(f figures) float64 { return f.Seconds })),
			PerTransaction:  median(over(func(f figures) float64 { return f.PerTransaction })),
			CPUMicros:       median(over(func(f figures) float64 { return f.CPUMicros })),
			ServerCPUMicros: median(over(func(f figures) float64 { return f.ServerCPUMicros })),
			Allocs:          median(over(func(f figures) float64 { return f.Allocs })),
			AllocBytes:      median(over(func(f figures) float64 { return f.AllocBytes })),
			WALBytes:        median(over(func(f figures) float64 { return f.WALBytes })),
			RunsPerEffect:   median(over(func(f figures) float64 { return f.RunsPerEffect })),
			BystanderMillis: median(over(func(f figures) float64 { return f.BystanderMillis })),
		}
		for _, f := range of.Runs {
			of.Median.Deadlocks += f.Deadlocks
		}
		if ratios := r.ratios(rates, of.Baseline); ratios != nil {
			of.Ratio, of.ratioRange = median(ratios), rangeOf(ratios)
		}
		of.RawRatio = median(r.ratios(rates, of.Raw))
	}
	r.concludeLatency()
}

// ratios returns the ratios to another pass's rates; nil when that was not run.
// Runs of the same repetition see a similar load, so their ratio is steadier
// than that of two medians.
func (r *report) ratios(rates []float64, to string) []float64 {
	base := r.result(to)
	if base == nil {
		return nil
	}
	ratios := make([]float64, len(rates))
	for i, rate := range rates {
		ratios[i] = rate / base.Runs[i].PerSecond
	}
	return ratios
}

// median returns the middle, or the mean of the two in the middle.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	if n == 0 {
		return 0
	}
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

func (r *report) writeTable(w io.Writer) error {
	var b strings.Builder
	writeServer(&b, r.Go+", "+r.System, r.CPUs, r.LoadBefore, r.LoadAfter, r.Postgres, r.Settings)
	fmt.Fprintf(&b, "%d messages of about %d bytes in %d partitions, %d transactions at once, medians of %d repetitions\n",
		r.Events, r.BodyBytes, r.Partitions, r.Workers, r.Reps)
	if r.RTT > 0 {
		fmt.Fprintf(&b, "a round trip to PostgreSQL takes %v longer than it does\n", r.RTT)
	}
	b.WriteString("\n")
	const row = "%-30s %9s %9s %9s %8s %11s %8s %8s %10s %10s %10s %10s %9s\n"
	fmt.Fprintf(&b, row, "contestant", "msg/s", "slowest", "fastest", "vs loop", "range", "vs raw", "msgs/tx", "CPU/msg", "server CPU", "allocs/msg", "bytes/msg", "WAL/msg")
	for _, of := range r.Results {
		fmt.Fprintf(&b, row, of.Title, whole(of.Median.PerSecond), whole(of.Slowest), whole(of.Fastest), times(of.Ratio), of.rangeText(), times(of.RawRatio),
			strconv.FormatFloat(of.Median.PerTransaction, 'f', 1, 64),
			micro(of.Median.CPUMicros), micro(of.Median.ServerCPUMicros), whole(of.Median.Allocs), whole(of.Median.AllocBytes), whole(of.Median.WALBytes))
	}
	b.WriteString("\nvs: of the same repetition, on the same input; CPU, allocations: of this process; server CPU, WAL: of PostgreSQL\n")
	if r.Repeated > 0 {
		fmt.Fprintf(&b, "%d passes of contestants other than ackafter had wrong effects and were repeated\n", r.Repeated)
	}
	r.writeContention(&b)
	r.writeLatency(&b)
	r.writeMemory(&b)
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}

func (r *report) writeContention(b *strings.Builder) {
	const row = "%-30s %12s %10s %20s\n"
	head := "\nWith a bystander on the same rows:\n\n" + fmt.Sprintf(row, "contestant", "runs/effect", "deadlocks", "bystander's slowest")
	for _, of := range r.Results {
		if m := of.Median; m.BystanderMillis > 0 {
			b.WriteString(head)
			fmt.Fprintf(b, row, of.Title, fmt.Sprintf("%.3f", m.RunsPerEffect), strconv.FormatInt(m.Deadlocks, 10), milli(m.BystanderMillis))
			head = ""
		}
	}
}

func (r *report) writeLatency(b *strings.Builder) {
	if len(r.Latency) == 0 {
		return
	}
	fmt.Fprintf(b, "\nLatency at %.0f messages a second, from when a message should have been sent to after its COMMIT:\n\n", r.Latency[0].Median.Rate)
	const row = "%-30s %9s %9s %9s %8s\n"
	fmt.Fprintf(b, row, "contestant", "p50", "p99", "highest", "p99 vs loop")
	for _, of := range r.Latency {
		fmt.Fprintf(b, row, of.Title, milli(of.Median.P50), milli(of.Median.P99), milli(of.Median.Max), times(of.Ratio))
	}
}

func (r *report) writeMemory(b *strings.Builder) {
	if len(r.Memory) == 0 {
		return
	}
	fmt.Fprintf(b, "\nPeak of the resident set of a process with %d workers and messages of %d bytes:\n\n", r.Workers, memoryBody)
	for _, of := range r.Memory {
		fmt.Fprintf(b, "%-30s %9.1f MiB\n", of.Title, of.Peak/(1<<20))
	}
}

// times shows a ratio; 0 is none.
func times(ratio float64) string {
	if ratio <= 0 {
		return "-"
	}
	return fmt.Sprintf("%.2fx", ratio)
}

// ratioRange is the range of a ratio over the repetitions.
type ratioRange struct {
	LowestRatio  float64
	HighestRatio float64
}

func rangeOf(ratios []float64) ratioRange { return ratioRange{slices.Min(ratios), slices.Max(ratios)} }

func (r ratioRange) rangeText() string {
	if r.HighestRatio <= 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f-%.2f", r.LowestRatio, r.HighestRatio)
}

// micro shows a CPU time; 0 is unknown.
func micro(v float64) string {
	if v <= 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f us", v)
}

func milli(v float64) string { return fmt.Sprintf("%.1f ms", v) }

func whole(v float64) string { return strconv.FormatFloat(v, 'f', 0, 64) }

func orUnknown(s string) string {
	if s == "" {
		return "unknown"
	}
	return s
}

// writeServer writes the versions, the load and the settings of the test
// machine.
func writeServer(b *strings.Builder, version string, cpus int, before, after, postgres string, settings []setting) {
	fmt.Fprintf(b, "%s, %d CPUs, load before %s, after %s\nPostgreSQL %s:", version, cpus, orUnknown(before), orUnknown(after), postgres)
	for _, s := range settings {
		fmt.Fprintf(b, " %s=%s", s.Name, s.Value)
	}
	b.WriteString("\n")
}
