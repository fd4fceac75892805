package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// undoBatch is how many keys of a file one transaction undoes.
const undoBatch = 2000

// plannedKeys is the content of a key file.
type plannedKeys struct {
	consumer string
	byTenant map[string]map[string]time.Time // see inboxadmin.UndoRequest.HandledAt
	count    int
	hash     string // of the file
}

// undoFile is "forget --undo --from".
func (p *program) undoFile(ctx context.Context, f *forgetFlags) error {
	keys, err := p.readKeys(f)
	if err != nil {
		return err
	}
	p.consumer = keys.consumer // In the wrong database, all keys would pass for undone.
	return p.withOpenInbox(ctx, func(ctx context.Context, db *database, now time.Time) error {
		done, err := p.undoInBatches(ctx, p.actingUnless(ctx, !f.yes, db, f.note), keys, !f.yes)
		if err != nil && f.yes {
			err = fmt.Errorf("%w\nstopped after %s; to continue, run the command again", err, display.Plural(int64(done.Keys), "key"))
		}
		line := repairLine{Event: undoEvent, FileHash: keys.hash, Tenant: f.tenant, Consumer: keys.consumer}
		v := undoneView{repairedView: newRepairedView(done, f.yes), Skipped: keys.count - done.Keys}
		return p.reportRepair(&f.confirmation, &line, now, v, err)
	})
}

func (p *program) undoInBatches(ctx context.Context, admin *inboxadmin.Admin, keys *plannedKeys, dryRun bool) (sum inboxadmin.Repaired, err error) {
	progressDue := p.ProgressTimer()
	for _, tenant := range slices.Sorted(maps.Keys(keys.byTenant)) {
		handledAt := keys.byTenant[tenant]
		for batch := range slices.Chunk(slices.Sorted(maps.Keys(handledAt)), undoBatch) {
			r := inboxadmin.UndoRequest{Consumer: keys.consumer, Tenant: tenant, MessageKeys: batch, HandledAt: handledAt, DryRun: dryRun}
			done, err := cli.Timed(ctx, &p.Process, func(ctx context.Context) (inboxadmin.Repaired, error) { return admin.Undo(ctx, r) })
			sum.Keys += done.Keys
			sum.Steps += done.Steps
			sum.Outbox += done.Outbox
			sum.OpenCalls += done.OpenCalls
			sum.OutboxDenied = sum.OutboxDenied || done.OutboxDenied
			if err != nil {
				return sum, err
			}
			if !p.json && progressDue() { // Standard error is kept for the audit line.
				_, _ = fmt.Fprintf(p.Stdout, "%s of %s so far\n", display.Grouped(int64(sum.Keys)), display.Plural(int64(keys.count), "key"))
			}
		}
	}
	return sum, nil
}

// readKeys reads the whole file of --from, so that a bad line changes nothing.
func (p *program) readKeys(f *forgetFlags) (*plannedKeys, error) {
	input := p.Stdin
	if f.from != "-" {
		opened, err := os.Open(f.from)
		if err != nil {
			return nil, fmt.Errorf("open the file: %w", err)
		}
		defer func() { _ = opened.Close() }()
		input = opened
	}
	hash := sha256.New()
	keys := &plannedKeys{consumer: f.consumer, byTenant: map[string]map[string]time.Time{}}
	err := file.ReadKeys(io.TeeReader(input, hash), func(line file.KeyLine) error { return keys.add(line, f.tenant) })
	if err != nil {
		return nil, fmt.Errorf("--from, %w\nnothing was changed", err)
	}
	for _, ofTenant := range keys.byTenant {
		keys.count += len(ofTenant)
	}
	keys.hash = hex.EncodeToString(hash.Sum(nil))
	return keys, nil
}

// add adds the key of a line, unless onlyTenant is set to another tenant.
func (k *plannedKeys) add(line file.KeyLine, onlyTenant string) error {
	k.consumer = cmp.Or(k.consumer, line.Consumer)
	if line.Consumer != k.consumer {
		return fmt.Errorf("is for the consumer %q, not %q", line.Consumer, k.consumer)
	}
	if onlyTenant != "" && onlyTenant != line.Tenant {
		return nil
	}
	if k.byTenant[line.Tenant] == nil {
		k.byTenant[line.Tenant] = map[string]time.Time{}
	}
	handledAt := k.byTenant[line.Tenant]
	handledAt[line.MessageKey] = timestamp.Latest(handledAt[line.MessageKey], line.HandledAt)
	return nil
}
