package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/text/display"
)

// namedKeyLimit is how many keys of each reason "replay run" names. Its JSON has all.
const namedKeyLimit = 20

// writeKeyGroups names up to limit keys of each group.
func writeKeyGroups(w io.Writer, verb string, groups replay.KeyGroups, limit int) {
	for _, g := range groups {
		_, _ = fmt.Fprintf(w, "\n%s, %s: %s\n", verb, display.Plural(int64(len(g.Keys)), "key"), g.Meaning)
		shown := g.Keys[:min(len(g.Keys), limit)]
		t := newTable(w)
		for i := range shown {
			t.row(keyColumns(&shown[i])...)
		}
		t.flush()
		if more := len(g.Keys) - len(shown); more > 0 {
			_, _ = fmt.Fprintf(w, "  and %s more, which --json lists\n", display.Grouped(int64(more)))
		}
	}
	if len(groups) > 0 {
		_, _ = fmt.Fprintln(w)
	}
}

func keyColumns(k *replay.NamedKey) []string {
	key := k.MessageKey
	if k.Tenant != "" {
		key += " (tenant " + k.Tenant + ")"
	}
	position := ""
	if k.Position != nil {
		position = strconv.FormatInt(*k.Position, 10)
	}
	handled := "not stored"
	if !k.HandledAt.IsZero() {
		handled = "handled " + k.HandledAt.UTC().Format(display.MomentLayout)
	}
	columns := []string{"  " + key, handled, display.Place(k.Source, position)}
	if k.Line > 0 {
		columns = slices.Insert(columns, 1, "line "+strconv.Itoa(k.Line))
	}
	return columns
}

// writeKeyProgress writes nothing for nil.
func writeKeyProgress(w io.Writer, progress *replay.KeyProgress) {
	if progress != nil {
		writeKeyGroups(w, "left out", progress.LeftOut, namedKeyLimit)
		writeKeyGroups(w, "WARNING", progress.ToCheck, namedKeyLimit)
		writeKeyGroups(w, "STILL OWED", progress.Owed, namedKeyLimit)
	}
}
