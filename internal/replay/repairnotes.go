package replay

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// This file has the warnings of a repair's plan.

const randomIDsWarning = "WARNING: some messages have no time, so their outbox messages had random ids. " +
	"If the handler sends any without a Message.ID, their receivers run them AGAIN."

func hasRandomOutboxIDs(row *inbox.Record, m *broker.Message) bool {
	evidence := handling.Evidence{
		HasTime: !row.EventTime.IsZero(), HasPosition: row.Position.Known, HasID: row.MessageID != "",
		IsWebhook: strings.HasPrefix(row.Source, webhookSource), KeysExpire: !row.ExpiresAt.IsZero(),
	}
	return !evidence.Suffices() && !hasHeader(m, handling.HeaderID)
}

// inspect warns of what the replay of a selected message would change.
func (p *repairPlanner) inspect(k *listedKey, m *broker.Message) {
	if hasRandomOutboxIDs(k.row, m) {
		p.plan.Notes.Add(randomIDsWarning)
	}
	if !strings.HasPrefix(m.Source, "kafka:") || len(m.Key) == 0 {
		return
	}
	if last := p.lastOf[string(m.Key)]; last != nil && last.Source != k.Source && last.HandledAt.After(k.HandledAt) {
		p.plan.Notes.Add("WARNING: a broker key has messages in several partitions, which are replayed one after another. " +
			"If their order matters, repair the periods before and after the key's move separately.")
	}
	p.lastOf[string(m.Key)] = k
}

// foresee adds what the repair of keys cannot restore, and what it changes.
func (p *repairPlanner) foresee(ctx context.Context, keys []*listedKey) error {
	if err := p.noteWindow(ctx, keys); err != nil || len(keys) == 0 {
		return err
	}
	u := &undoer{states: p.states, dryRun: true}
	for _, group := range groupByTenantAndPlan(keys) {
		for batch := range slices.Chunk(group, statusBatch) {
			if err := u.undo(ctx, batch); err != nil {
				return err
			}
		}
	}
	p.plan.Steps = u.result.Steps
	p.plan.OpenCalls = u.result.OpenCalls
	p.plan.Outbox = u.result.Outbox
	p.noteCount(p.plan.Steps, "pipeline step", "The undo deletes %s. They run again, with the same step.Key.")
	p.noteCount(p.plan.OpenCalls, "call", "WARNING: the outcome of %s is unknown. Resolve that before the undo.")
	p.noteCount(p.plan.Outbox, "unpublished outbox message", "The undo deletes %s.")
	if p.model.lacks("EventTime") && p.hasRelay(ctx) {
		p.plan.Notes.Add("WARNING: if a producer sends an undone event again before it is replayed, its outbox messages get new ids, and their receivers run them twice. " +
			"The replay names such keys. To avoid them, repair when producers no longer repeat these events.")
	}
	if !p.OnlySkipped {
		skipped := slices.DeleteFunc(slices.Clone(keys), func(k *listedKey) bool { return k.Skipped == "" })
		p.noteCount(len(skipped), "message", `The handler returned Skip for %s, so there may be nothing to revert. Their lines have the field "skipped".`)
	}
	if !slices.ContainsFunc(p.model.reports, func(i driver.Instance) bool { return i.Live }) {
		p.plan.Notes.Add("WARNING: no instance of the consumer runs. The replay needs one.")
	}
	return nil
}

// hasRelay reports whether an outbox's relay is known to run on the database.
func (p *repairPlanner) hasRelay(ctx context.Context) bool {
	all, _ := cli.Timed(ctx, p.Process, func(ctx context.Context) ([]driver.Instance, error) { return p.Inbox.Admin.Instances(ctx, "") })
	return slices.ContainsFunc(all, func(i driver.Instance) bool { return i.Destination != "" })
}

func (p *repairPlanner) noteCount(n int, thing, format string) {
	if n > 0 {
		p.plan.Notes.Add(fmt.Sprintf(format, display.Plural(int64(n), thing)))
	}
}

// noteWindow warns of keys that are purged, or soon will be.
func (p *repairPlanner) noteWindow(ctx context.Context, keys []*listedKey) error {
	const soon = 6 * time.Hour
	start, err := cli.Timed(ctx, p.Process, p.states.windowStart)
	var firstExpiry time.Time
	for _, k := range keys {
		if expires := k.row.ExpiresAt; !expires.IsZero() { // The retention may have been shorter then.
			firstExpiry = timestamp.Earliest(firstExpiry, expires)
			start = timestamp.Latest(start, p.Now.Add(k.HandledAt.Sub(expires)))
		}
	}
	if p.plan.From.Before(start) {
		p.plan.Notes.Add("WARNING: the period reaches beyond the window. Keys that were handled before " + start.UTC().Format(display.MomentLayout) +
			" may be purged, and are then missing here. Select their messages with --from-time and --to-time.")
	}
	if !firstExpiry.IsZero() && firstExpiry.Before(p.Now.Add(soon)) {
		p.plan.Notes.Add("WARNING: the keys expire from " + firstExpiry.UTC().Format(display.MomentLayout) +
			" on. If one is purged before the undo, its replay needs --run-outside-window.")
	}
	return err
}
