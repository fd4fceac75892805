package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// writeUndone lists only the consumers that have undone keys.
func (s *statsView) writeUndone(w io.Writer) {
	affected := slices.DeleteFunc(slices.Clone(s.Consumers), func(c operations.ConsumerStats) bool { return c.Undone == 0 })
	if len(affected) > 0 {
		_, _ = fmt.Fprintln(w)
		t := newTable(w)
		t.row("CONSUMER", "UNDONE AND NOT RUN AGAIN")
		for i := range affected {
			t.row(affected[i].Name, display.Grouped(affected[i].Undone))
		}
		t.flush()
		_, _ = fmt.Fprintln(w, `A repair is not complete. "ackafter replay undone" lists its keys.`)
	}
	if s.UndonePartial {
		_, _ = fmt.Fprintln(w, "\nNot all undone keys are counted, because there are too many actions or this role may not read them. See \"ackafter replay undone\".")
	}
}
