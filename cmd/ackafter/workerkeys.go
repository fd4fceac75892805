package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/text/display"
)

// writeWorkers shows which processes have handled the keys of a plan.
func writeWorkers(w io.Writer, workers []replay.WorkerKeys) {
	const limit = 20
	if len(workers) == 0 {
		return
	}
	_, _ = fmt.Fprintln(w)
	t := newTable(w)
	t.row("HANDLED BY", "KEYS", "FIRST", "LAST")
	for _, one := range workers[:min(len(workers), limit)] {
		t.row(cmp.Or(one.Worker, "-"), display.Grouped(int64(one.Keys)), one.First.Format(display.MomentLayout), one.Last.Format(display.MomentLayout))
	}
	t.flush()
	if more := len(workers) - limit; more > 0 {
		_, _ = fmt.Fprintf(w, "and %s more, which --json lists\n", display.Grouped(int64(more)))
	}
	if len(workers) > 1 {
		_, _ = fmt.Fprintln(w, `If only some of these processes were faulty, keep only their lines of the key file. The field "worker" names the process.`)
	}
}
