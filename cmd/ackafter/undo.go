package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/text/display"
)

const undoEvent = "ackafter forget --undo"

// laterMessagesNote is printed by the commands that make old messages run after newer ones.
const laterMessagesNote = "Later messages of the same entity do not run again. A handler that overwrites its state sets it back, unless those run again too."

const takeBackNote = "An undo does not revert the handler's writes. Unless you have reverted them, a duplicate or a replay books the message twice. " +
	"Its jobs that have run and its published messages may also happen again."

// undo runs "forget --undo", which deletes keys so that a replay runs their messages again.
func (p *program) undo(ctx context.Context, f *forgetFlags, keys []string) error {
	switch {
	case len(keys) == 0 || f.consumer == "":
		return cli.Usagef("--undo needs KEY and --consumer")
	case f.keys:
		return cli.Usagef("--undo cannot be used with --keys")
	case f.prefix:
		return cli.Usagef("--undo cannot be used with --prefix")
	}
	if err := f.check(); err != nil {
		return err
	}
	// The audit line has only hashes of the keys, which may hold personal data.
	line := repairLine{Event: undoEvent, Tenant: f.tenant, Consumer: f.consumer}
	for _, key := range keys {
		if err := checkText("KEY", key); err != nil {
			return err
		}
		line.KeyHashes = append(line.KeyHashes, keyHash(key))
	}
	return p.withInbox(ctx, func(ctx context.Context, db *database, now time.Time) error {
		erased, corrected, err := riskyAmong(ctx, db, f, keys)
		if err != nil {
			return err
		}
		done, err := p.actingUnless(!f.yes, db, f.note).Undo(ctx, operations.UndoRequest{Consumer: f.consumer, Tenant: f.tenant, MessageKeys: keys, DryRun: !f.yes})
		if errors.Is(err, inbox.ErrNotFound) && len(keys) == 1 {
			err = fmt.Errorf("%w%s", err, p.nearHint(ctx, db, inbox.Key{Tenant: f.tenant, Consumer: f.consumer, MessageKey: keys[0]}))
		}
		v := undoneView{repairedView: newRepairedView(done, f.yes), Erased: erased, Corrected: corrected}
		return p.reportRepair(&f.confirmation, &line, now, v, err)
	})
}

// riskyAmong returns the keys whose undo deserves a warning: those that were erased since they were handled, and those
// whose body an operator has corrected. They are undone anyway, because the operator has named them.
func riskyAmong(ctx context.Context, db *database, f *forgetFlags, messageKeys []string) (erased, corrected []string, err error) {
	keys := make([]inbox.Key, len(messageKeys))
	for i, key := range messageKeys {
		keys[i] = inbox.Key{Tenant: f.tenant, Consumer: f.consumer, MessageKey: key}
	}
	statuses, err := db.admin.KeyStatuses(ctx, keys)
	for i, s := range statuses {
		if driver.ErasureCovers(s.ErasedAt, s.HandledAt) {
			erased = append(erased, messageKeys[i])
		}
		if replay.WasCorrected(&statuses[i]) {
			corrected = append(corrected, messageKeys[i])
		}
	}
	return erased, corrected, err
}

// undoneView is what "forget --undo" shows. The type implements view (see program.go): text writes the output for
// people, and data returns the value for --json.
type undoneView struct {
	repairedView
	Erased    []string `json:"erased_keys,omitempty"`
	Corrected []string `json:"corrected_keys,omitempty"`
}

func (v undoneView) data() any { return v }

func (v undoneView) text(w io.Writer) {
	v.summarize(w, "undone", "discarded message")
	if len(v.Erased) > 0 {
		_, _ = fmt.Fprintf(w, "WARNING: an erasure covers %s. After an undo, a replay or a duplicate runs the erased message again. "+
			"To prevent that, repeat the erasure.\n", display.QuotedList(v.Erased))
	}
	if len(v.Corrected) > 0 {
		_, _ = fmt.Fprintf(w, "WARNING: an operator has corrected the body of %s. After an undo, a replay runs the original body.\n", display.QuotedList(v.Corrected))
	}
	// For an undo, Parked counts the discarded messages whose rows it deletes.
	takesAny := v.Keys+v.Parked > 0
	if takesAny && v.Done {
		_, _ = fmt.Fprintln(w, "A replay now runs these messages. One that is behind the horizon becomes a dead letter; \"ackafter repair plan --undone\" finds those too.")
	}
	if v.Keys > 0 {
		_, _ = fmt.Fprintln(w, takeBackNote)
	}
	if takesAny {
		_, _ = fmt.Fprintln(w, laterMessagesNote)
	}
	v.notes(w)
}
