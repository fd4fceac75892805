package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// parse reads the flags.
func parse(args []string, messages io.Writer) (o options, err error) {
	var only string
	names := passNames(chains())
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(messages)
	flags.IntVar(&o.events, "events", 40_000, "messages in the topic")
	flags.IntVar(&o.reps, "reps", 7, "repetitions; the median counts")
	flags.StringVar(&only, "only", "", "contestants to run, separated by commas, of: "+strings.Join(names, ", ")+"; default all")
	flags.DurationVar(&o.latency, "latency", 10*time.Second, "how long latency is measured, each time; 0: not at all")
	flags.DurationVar(&o.rtt, "rtt", 0, "how much longer a round trip to PostgreSQL takes, as over a network; not where memory is measured")
	flags.BoolVar(&o.memory, "memory", true, "measure the memory of consumers in processes of their own")
	flags.BoolVar(&o.onePartition, "one-partition", false, "put the backlog into one partition of the topic")
	flags.BoolVar(&o.json, "json", false, "print JSON instead of a table")
	flags.StringVar(&o.file, "o", "", "write the JSON into this file as well")
	flags.StringVar(&o.profile, "profile", "", "write a CPU and an allocation profile of each contestant's last repetition into this folder")
	if err := flags.Parse(args); err != nil {
		return options{}, err
	}
	if err := errors.Join(noArguments(flags), checkReps(o.reps)); err != nil {
		return options{}, err
	}
	switch {
	case o.events < minEvents || o.events > maxEvents:
		return options{}, fmt.Errorf("-events = %d: must be from %d to %d", o.events, minEvents, maxEvents)
	case o.rtt < 0 || o.rtt > time.Second:
		return options{}, fmt.Errorf("-rtt = %v: must be from 0 to 1s", o.rtt)
	case o.latency < 0 || o.latency > time.Hour:
		return options{}, fmt.Errorf("-latency = %v: must be from 0 to 1h", o.latency)
	}
	if o.only, err = parseNames("-only", only, names); err != nil {
		return options{}, err
	}
	return o, nil
}

// noArguments rejects positional arguments after the flags.
func noArguments(flags *flag.FlagSet) error {
	if flags.NArg() > 0 {
		return fmt.Errorf("unknown argument %q: there are only flags", flags.Arg(0))
	}
	return nil
}

func checkReps(reps int) error {
	if reps < 1 || reps > maxReps {
		return fmt.Errorf("-reps = %d: must be from 1 to %d", reps, maxReps)
	}
	return nil
}

// parseNames reads names that are separated by commas.
func parseNames(name, text string, known []string) ([]string, error) {
	var found []string
	for n := range strings.SplitSeq(text, ",") {
		n = strings.TrimSpace(n)
		switch {
		case n == "":
		case !slices.Contains(known, n):
			return nil, fmt.Errorf("%s: unknown name %q: there are %s", name, n, strings.Join(known, ", "))
		default:
			found = append(found, n)
		}
	}
	return found, nil
}

// parseCounts parses comma-separated integers. It accepts forms such as 1e7.
func parseCounts(name, text string, lowest, highest int64) ([]int64, error) {
	var counts []int64
	for n := range strings.SplitSeq(text, ",") {
		n = strings.TrimSpace(n)
		if n == "" {
			continue
		}
		v, err := strconv.ParseFloat(n, 64)
		if err != nil || v != float64(int64(v)) {
			return nil, fmt.Errorf("%s: %q is not a whole number", name, n)
		}
		if v < float64(lowest) || v > float64(highest) {
			return nil, fmt.Errorf("%s = %s: must be from %d to %d", name, n, lowest, highest)
		}
		counts = append(counts, int64(v))
	}
	if len(counts) == 0 {
		return nil, fmt.Errorf("%s: there is no number", name)
	}
	return counts, nil
}
