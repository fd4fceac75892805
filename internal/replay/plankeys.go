package replay

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// keyWriter is a planner that also writes the keys of the handled messages. It writes each key once, because operators
// revert the writes of each line. So it keeps the keys in memory, as the undo does.
type keyWriter struct {
	Planner
	path   string
	stdout io.Writer
	note   func(string)
}

// writeKeys makes a plan write its keys, if the request asks for them.
func (c *consumerPlanner) writeKeys(request *PlanRequest) {
	if request.KeysPath == "" {
		return
	}
	note := func(text string) { c.notes = append(c.notes, text) }
	c.Planner = &keyWriter{Planner: c.Planner, path: request.KeysPath, stdout: request.KeysOutput, note: note}
	from := request.Selection.From
	start := from.At(request.Now)
	if isAge := !start.Equal(from.At(request.Now.Add(time.Second))); isAge {
		note("Replay with --from-time " + start.UTC().Format(time.RFC3339) + ": the same age would start later, and miss undone messages.")
	}
}

// Plan implements Planner.
func (w *keyWriter) Plan(ctx context.Context, source broker.Source, cfg *inbox.PlanConfig) (*inbox.PlanReport, error) {
	if w.path == "-" {
		return w.planTo(ctx, w.stdout, source, cfg)
	}
	f, err := os.OpenFile(w.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create the file of --keys: %w", err), source.Close(ctx))
	}
	report, err := w.planTo(ctx, f, source, cfg)
	err = errors.Join(err, f.Close())
	if err != nil || report.Read == 0 { // An incomplete list must not pass for a complete one.
		err = errors.Join(err, os.Remove(w.path))
	}
	return report, err
}

func (w *keyWriter) planTo(ctx context.Context, to io.Writer, source broker.Source, cfg *inbox.PlanConfig) (*inbox.PlanReport, error) {
	buffer := bufio.NewWriter(to)
	encoder := cli.NewJSONEncoder(buffer)
	var failed error
	var first, last time.Time
	listed := map[file.KeyLine]bool{}
	cfg.OnMessage = func(outcome inbox.PlanOutcome, s inbox.PlanSample) {
		if outcome != inbox.PlanReplay || failed != nil {
			return
		}
		row := s.First // While the key changes, it may have the previous key.
		line := file.KeyLine{Consumer: row.Consumer, Tenant: row.Tenant, MessageKey: row.MessageKey, HandledAt: row.ProcessedAt.UTC()}
		if listed[line] {
			return
		}
		listed[line] = true
		first = timestamp.Earliest(first, row.ProcessedAt)
		last = timestamp.Latest(last, row.ProcessedAt)
		failed = encoder.Encode(line)
	}
	report, err := w.Planner.Plan(ctx, source, cfg)
	if err != nil {
		return report, err
	}
	if err := cmp.Or(failed, buffer.Flush()); err != nil {
		return report, fmt.Errorf("write the keys: %w", err)
	}
	written := "Wrote the keys of " + display.Plural(int64(len(listed)), "handled message") + "."
	if !first.IsZero() {
		written += fmt.Sprintf(" They ran from %s to %s; undo them only if you have reverted them all.",
			first.UTC().Format(display.MomentLayout), last.UTC().Format(display.MomentLayout))
	}
	w.note(written)
	if n := report.Counts[inbox.PlanConflict]; n > 0 {
		w.note("Left out " + display.Plural(n, "conflict") + ": another body was handled under the key. If all are conflicts, check --fingerprint.")
	}
	return report, nil
}
