package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// undoBatch is how many keys of a file one transaction undoes.
const undoBatch = 2000

// plannedKeys is the content of a file of keyLines.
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
		file, err := os.Open(f.from)
		if err != nil {
			return nil, fmt.Errorf("open the file: %w", err)
		}
		defer func() { _ = file.Close() }()
		input = file
	}
	hash := sha256.New()
	lines := newLineReader(io.TeeReader(input, hash))
	keys := &plannedKeys{consumer: f.consumer, byTenant: map[string]map[string]time.Time{}}
	for number := 1; ; number++ {
		text, err := lines.next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			text, err = lines.check(text)
		}
		if err == nil && len(bytes.TrimSpace(text)) > 0 {
			err = keys.add(text, f.tenant)
		}
		if err != nil {
			return nil, fmt.Errorf("--from, line %d: %w\nnothing was changed", number, err)
		}
	}
	for _, ofTenant := range keys.byTenant {
		keys.count += len(ofTenant)
	}
	keys.hash = hex.EncodeToString(hash.Sum(nil))
	return keys, nil
}

// add adds the key of a line, unless onlyTenant is set to another tenant.
func (k *plannedKeys) add(text []byte, onlyTenant string) error {
	line, err := parseKeyLine(text)
	if err != nil {
		return fmt.Errorf(`%w; "ackafter replay plan --keys" writes such a file`, err)
	}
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

func parseKeyLine(text []byte) (line keyLine, err error) {
	if err := checkSyntax(text); err != nil {
		return line, err
	}
	top, err := field{raw: text}.object()
	if err != nil {
		return line, err
	}
	required := func(name string, into *string) error {
		err := top.get(name).text(into)
		isUsable := *into != "" && !strings.ContainsRune(*into, 0)
		if err == nil && !isUsable {
			return top.get(name).errorf("is missing, empty or has a NUL")
		}
		return err
	}
	var at string
	err = cmp.Or(required("consumer", &line.Consumer), top.get("tenant").text(&line.Tenant), required("message_key", &line.MessageKey), required("handled_at", &at))
	if err != nil {
		return line, err
	}
	if line.HandledAt, err = timestamp.Parse(at); err != nil {
		return line, top.get("handled_at").errorf("%v", err)
	}
	if timestamp.OrZero(line.HandledAt).IsZero() {
		return line, top.get("handled_at").errorf("is a placeholder")
	}
	return line, nil
}
