package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/ackafter/ackafter/kafka"
)

// statsSource is either Kafka source.
type statsSource interface{ Stats() kafka.Stats }

// kafkaSources are the contestants of the benchmarks that compare the two Kafka sources.
var kafkaSources = []struct {
	name  string
	pass  string
	franz bool
}{
	{name: "kafka", pass: "single"},
	{name: "kafkafranz", pass: "franz-single", franz: true},
}

// sourcesReport has the same figures for each Kafka source.
type sourcesReport struct {
	conditions

	Title   string
	Columns []string
	// Runs has, for each source and column, the figure of each repetition.
	Runs map[string]map[string][]float64
}

// measure fills in the report, alternating between the sources. run returns one figure per column.
func (r *sourcesReport) measure(ctx context.Context, d *database, reps int, run func(source int) ([]float64, error)) (err error) {
	if r.conditions, err = conditionsOf(ctx, d); err != nil {
		return err
	}
	r.Runs = make(map[string]map[string][]float64)
	for _, source := range kafkaSources {
		r.Runs[source.name] = make(map[string][]float64)
	}
	for range reps {
		for i, source := range kafkaSources {
			if err := errors.Join(d.reset(ctx), d.settle(ctx)); err != nil {
				return err
			}
			figures, err := run(i)
			if err != nil {
				return fmt.Errorf("%s: %w", source.name, err)
			}
			for j, column := range r.Columns {
				r.Runs[source.name][column] = append(r.Runs[source.name][column], figures[j])
			}
		}
	}
	r.LoadAfter = load()
	return nil
}

func (r *sourcesReport) writeTable(w io.Writer) error {
	var b strings.Builder
	r.write(&b)
	fmt.Fprintf(&b, "%s\n\n%-12s", r.Title, "source")
	for _, column := range r.Columns {
		fmt.Fprintf(&b, " %14s", column)
	}
	for _, source := range kafkaSources {
		fmt.Fprintf(&b, "\n%-12s", source.name)
		for _, column := range r.Columns {
			fmt.Fprintf(&b, " %14.1f", median(r.Runs[source.name][column]))
		}
	}
	_, err := fmt.Fprintln(w, b.String())
	return err
}
