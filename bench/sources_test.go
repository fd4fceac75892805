package bench

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestRollingFigures(t *testing.T) {
	t.Parallel()
	f := &fleet{delays: map[string]time.Duration{"a": 0, "b": 400 * time.Millisecond, "c": 2 * time.Second, "d": time.Millisecond}}
	if got, want := f.figures(), []float64{4, 25, 2}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSourceComparisons(t *testing.T) { //nolint:paralleltest // Six instances take many connections.
	testenv.FullOnly(t)
	for _, measure := range []func(context.Context, addresses, timedOptions) (*sourcesReport, error){measureRolling, measureBacklog} {
		r, err := measure(t.Context(), testServers(t), timedOptions{time: 300 * time.Millisecond, reps: 1})
		if err == nil {
			err = r.writeTable(t.Output())
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, source := range kafkaSources {
			if last := r.Columns[len(r.Columns)-1]; median(r.Runs[source.name][last]) <= 0 {
				t.Errorf("%s: %s has no figure %q", r.Title, source.name, last)
			}
		}
	}
}
