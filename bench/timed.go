package bench

import (
	"context"
	"runtime"
	"strings"
	"time"
)

// timedOptions size a comparison of several modes, each for a fixed time.
type timedOptions struct {
	time time.Duration
	reps int
}

// conditions describe the machine during a measurement.
type conditions struct {
	Go         string
	CPUs       int
	LoadBefore string
	LoadAfter  string
	Postgres   string
	Settings   []setting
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
	PerSecond float64
	// Ratio is the median of the ratios to the first mode in the same repetition.
	Ratio float64
	ratioRange
	Runs []float64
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
