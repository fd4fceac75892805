package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
)

// undo is "forget --undo".
func (p *program) undo(ctx context.Context, f *forgetFlags, keys []string) error {
	switch {
	case len(keys) == 0 || f.consumer == "":
		return usagef("--undo needs KEY and --consumer")
	case f.keys:
		return usagef("--undo cannot be used with --keys")
	case f.prefix:
		return usagef("--undo cannot be used with --prefix")
	}
	if err := f.check(); err != nil {
		return err
	}
	line := repairLine{Event: "ackafter forget --undo", Tenant: f.tenant, Consumer: f.consumer}
	for _, key := range keys {
		if err := checkText("KEY", key); err != nil {
			return err
		}
		line.KeyHashes = append(line.KeyHashes, keyHash(key))
	}
	return p.withInbox(ctx, func(ctx context.Context, db *database, now time.Time) error {
		done, err := p.actingUnless(ctx, !f.yes, db, f.note).Undo(ctx, inboxadmin.UndoRequest{Consumer: f.consumer, Tenant: f.tenant, MessageKeys: keys, DryRun: !f.yes})
		if errors.Is(err, inbox.ErrNotFound) && len(keys) == 1 {
			err = fmt.Errorf("%w%s", err, p.nearHint(ctx, db, inbox.Key{Tenant: f.tenant, Consumer: f.consumer, MessageKey: keys[0]}))
		}
		return p.reportRepair(&f.confirmation, &line, now, undoneView{newRepairedView(done, f.yes)}, err)
	})
}

// undoneView is what "forget --undo" shows.
type undoneView struct{ repairedView }

func (v undoneView) text(w io.Writer) {
	v.summarize(w, "undone", "discarded message")
	if v.Done {
		_, _ = fmt.Fprintln(w, "A replay now runs these messages. One that is behind the horizon becomes a dead letter, which \"ackafter dead retry\" runs.")
	}
	v.notes(w)
}
