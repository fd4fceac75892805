package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

const (
	// childVariable is the environment variable that makes the program run as a
	// child process. Its value is a childJob as JSON.
	childVariable = "ACKAFTER_BENCH_CHILD"
	// memoryBody is the size of the messages with which memory is measured.
	memoryBody = 1024
	// maxMemoryEvents and maxMemoryReps limit the duration of the measurement.
	// Memory does not grow with more messages, and varies little between runs.
	maxMemoryEvents = 40_000
	maxMemoryReps   = 3
)

// memoryPasses are the passes whose memory is measured.
var memoryPasses = []string{"loop", "single", "batch", "bulk"}

// memoryResult is the peak of the resident set of a process that does one pass.
type memoryResult struct {
	Name  string
	Title string
	// Peak is the median, in bytes; 0 where the system does not say.
	Peak float64
	Runs []float64
}

// measureMemory runs passes in processes of their own.
func (b *bench) measureMemory(ctx context.Context, contestants []chain, r *report) error {
	if !b.memory {
		return nil
	}
	t, err := makeTopic(ctx, b.topic.brokers, b.topic.name+"-memory", min(b.events, maxMemoryEvents), memoryBody, false)
	if err != nil {
		return err
	}
	defer t.remove(ctx)
	for rep := range min(b.reps, maxMemoryReps) {
		i := 0
		for _, name := range memoryPasses {
			c, p, ok := findPass(contestants, name)
			if !ok || r.result(name) == nil {
				continue
			}
			var peak int64
			err := b.retryOnWrongEffects(c, r, func() (err error) {
				peak, err = b.memoryPass(ctx, c, p, t)
				return err
			})
			if err != nil {
				return fmt.Errorf("memory of %s, repetition %d: %w", name, rep+1, err)
			}
			if rep == 0 {
				r.Memory = append(r.Memory, &memoryResult{Name: name, Title: p.title})
			}
			r.Memory[i].Runs = append(r.Memory[i].Runs, float64(peak))
			i++
			fmt.Fprintf(b.messages, "bench: %d/%d %-12s %8.1f MiB\n", rep+1, min(b.reps, maxMemoryReps), name, float64(peak)/(1<<20))
		}
	}
	for _, of := range r.Memory {
		of.Peak = median(of.Runs)
	}
	return nil
}

// memoryPass runs one pass in a process of its own and returns that process's
// peak memory.
func (b *bench) memoryPass(ctx context.Context, c chain, p pass, t *topic) (peak int64, err error) {
	if err := errors.Join(b.database.reset(ctx), b.database.settle(ctx)); err != nil {
		return 0, err
	}
	j := &job{topic: t, group: b.newGroup()}
	defer t.forget(ctx, j.group)
	ctx, cancel := context.WithTimeout(ctx, passLimit(t.events))
	defer cancel()
	result, err := runChild(ctx, childJob{
		Pass: p.name, Postgres: b.database.url, Brokers: t.brokers,
		Topic: t.name, Group: j.group, Events: t.events, Distinct: t.distinct,
	})
	if err != nil {
		return 0, err
	}
	return result.Peak, b.check(ctx, c, j, result.Seen)
}

// peakMemory returns the peak of this process's resident set in bytes, or 0
// without Linux's /proc. The figures of wait and getrusage would not do: for a
// child they include the parent that it was forked from.
func peakMemory() int64 { return peakMemoryOf("self") }

// peakMemoryOf is peakMemory for a process that is still running.
func peakMemoryOf(process string) int64 {
	status, err := os.ReadFile("/proc/" + process + "/status")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(status)) {
		if value, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			n, _ := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
			return n << 10
		}
	}
	return 0
}
