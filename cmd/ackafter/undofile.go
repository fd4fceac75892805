package main

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/text/display"
)

// undoFile is "forget --undo --from".
func (p *program) undoFile(ctx context.Context, f *forgetFlags) error {
	keys, err := replay.ReadKeyFile(f.from, p.Stdin, f.consumer, f.tenant)
	if err != nil {
		return fmt.Errorf("--from, %w\nnothing was changed", err)
	}
	p.consumer = keys.Consumer // In the wrong database, all keys would pass for undone.
	progressDue := p.ProgressTimer()
	onBatch := func(done *replay.UndoResult) {
		if !p.json && progressDue() { // Standard error is kept for the audit line.
			_, _ = fmt.Fprintf(p.Stdout, "%s of %s so far\n", display.Grouped(int64(done.Keys)), display.Plural(int64(keys.Len()), "key"))
		}
	}
	return p.withOpenInbox(ctx, func(ctx context.Context, db *database, now time.Time) error {
		done, err := replay.UndoKeys(ctx, &p.Process, p.actingUnless(!f.yes, db, f.note), keys, !f.yes, onBatch)
		if err != nil && f.yes {
			err = fmt.Errorf("%w\nstopped after %s; to continue, run the command again", err, display.Plural(int64(done.Keys), "key"))
		}
		line := repairLine{Event: undoEvent, FileHash: keys.Sum, Tenant: f.tenant, Consumer: keys.Consumer}
		v := undoneView{repairedView: newRepairedView(done.Repaired, f.yes), Skipped: keys.Len() - done.Keys, SkippedLines: done.Skipped}
		return p.reportRepair(&f.confirmation, &line, now, v, err)
	})
}
