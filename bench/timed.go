package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"runtime"
	"strings"
	"time"
)

// timedOptions are the flags of subcommands that measure several modes, each for a fixed
// time.
type timedOptions struct {
	time time.Duration
	reps int
	json bool
	file string
}

func parseTimed(command string, args []string, messages io.Writer) (o timedOptions, err error) {
	flags := flag.NewFlagSet("bench "+command, flag.ContinueOnError)
	flags.SetOutput(messages)
	flags.DurationVar(&o.time, "time", 3*time.Second, "how long is measured, each time")
	flags.IntVar(&o.reps, "reps", 7, "repetitions; the median counts")
	flags.BoolVar(&o.json, "json", false, "print JSON instead of a table")
	flags.StringVar(&o.file, "o", "", "write the JSON into this file as well")
	if err := flags.Parse(args); err != nil {
		return timedOptions{}, err
	}
	if err := noArguments(flags); err != nil {
		return timedOptions{}, err
	}
	if o.time <= 0 || o.time > time.Hour {
		return timedOptions{}, fmt.Errorf("-time = %v: must be above 0 and up to 1h", o.time)
	}
	return o, checkReps(o.reps)
}

// commandTimed runs such a subcommand on the servers of scripts.
func commandTimed[R printable](ctx context.Context, command string, args []string, out, messages io.Writer,
	measure func(ctx context.Context, s addresses, o timedOptions) (R, error), scripts ...string,
) error {
	o, err := parseTimed(command, args, messages)
	if err != nil {
		return err
	}
	servers, stop, err := findServers(ctx, messages, scripts...)
	if err != nil {
		return err
	}
	defer stop()
	r, err := measure(ctx, servers, o)
	if err != nil {
		return err
	}
	return output(r, o.json, o.file, out)
}

// conditions describe the machine during a measurement.
type conditions struct {
	Go         string    `json:"go"`
	CPUs       int       `json:"cpus"`
	LoadBefore string    `json:"load_before"`
	LoadAfter  string    `json:"load_after"`
	Postgres   string    `json:"postgres"`
	Settings   []setting `json:"settings"`
}

func conditionsOf(ctx context.Context, d *database) (c conditions, err error) {
	c = conditions{Go: runtime.Version(), CPUs: runtime.NumCPU(), LoadBefore: load()}
	c.Postgres, c.Settings, err = d.settings(ctx)
	return c, err
}

func (c *conditions) write(b *strings.Builder) {
	writeServer(b, c.Go, c.CPUs, c.LoadBefore, c.LoadAfter, c.Postgres, c.Settings)
}

// rates holds the measured rates of one mode.
type rates struct {
	// PerSecond is the median of Runs.
	PerSecond float64 `json:"per_second"`
	// Ratio is the median of the ratios to the first mode in the same repetition.
	Ratio float64 `json:"ratio"`
	ratioRange
	Runs []float64 `json:"runs"`
}

// takeTurns measures every mode in each repetition, and rotates their order.
func takeTurns(ways []*rates, reps int, measure func(way int) (float64, error)) error {
	for rep := range reps {
		for i := range ways {
			way := (rep + i) % len(ways)
			rate, err := measure(way)
			if err != nil {
				return err
			}
			ways[way].Runs = append(ways[way].Runs, rate)
		}
	}
	for _, of := range ways {
		var ratios []float64
		for i, rate := range of.Runs {
			ratios = append(ratios, rate/ways[0].Runs[i])
		}
		of.PerSecond, of.Ratio, of.ratioRange = median(of.Runs), median(ratios), rangeOf(ratios)
	}
	return nil
}
