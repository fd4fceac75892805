package apptest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/operations"
)

// This file runs handled messages again, as "ackafter repair" does. The type Harness is declared in harness.go, and link in link.go.

// Repair describes a repair for Harness.Repair. Its fields are the flags of "ackafter repair plan" and "ackafter repair run".
type Repair struct {
	// TakeBack names the take-back that runs before the handler. Default: none, as if the test had reverted the writes.
	TakeBack string

	// Keys selects the messages with these keys. Default: all that the consumer has handled in this test, and whose keys
	// have not expired.
	Keys []string

	// Resend lists the destinations and jobs to which the handler sends again. Default: none.
	Resend []string

	// SentNothing declares that the first run has sent nothing, so the handler sends as for a live message. Default: false.
	SentNothing bool
}

// Repair runs the handled messages of a consumer, a webhook, a job or a schedule again, one at a time and in their order. It then
// waits as Wait does. It ends the test if no key is selected, or if a key is not repaired at its first attempt.
//
// The App stays the same, so a test that needs a wrong handler first switches that handler's behavior before the call.
func (h *Harness) Repair(consumer string, r Repair) {
	h.t.Helper()
	h.must("Repair", h.repair(consumer, &r))
}

func (h *Harness) repair(consumer string, r *Repair) error {
	if r.SentNothing && len(r.Resend) > 0 {
		return errors.New("fields Resend and SentNothing: set only one of them")
	}
	if err := checkName("consumer, webhook, job or schedule", consumer, h.link.parts.loops); err != nil {
		return err
	}
	if err := h.settle(); err != nil {
		return err
	}
	admin, err := operations.ForRepairs(h.store)
	if err != nil {
		return err
	}
	ctx, cancel := h.limited()
	defer cancel()
	plan, err := planRepair(ctx, admin, operations.Repair{Consumer: consumer, TakeBack: r.TakeBack, Source: "the test"}, h.link.handledBy(consumer, r.Keys))
	if err != nil {
		return err
	}
	// Each key ends before the next is stored, so the keys need no lanes. The timeout applies to each of them.
	runCtx, stop := context.WithCancelCause(h.ctx)
	defer stop(nil)
	_, err = admin.RunRepair(runCtx, operations.RepairRunRequest{
		ID: plan.ID, Resend: &driver.Resend{Destinations: r.Resend, SentNothing: r.SentNothing}, Timeout: h.timeout, Batch: 1,
		Pace: func(context.Context, int) error { return h.settleRepair(&plan) }, //nolint:contextcheck // Each wait has the harness's own limit.
		OnProgress: func() {
			if err := h.settleRepair(&plan); err != nil {
				stop(err)
			}
		},
	})
	if cause := context.Cause(runCtx); cause != nil || err != nil {
		return cmp.Or(cause, err)
	}
	return h.checkRepaired(admin, plan.ID)
}

// planRepair stores a plan with those of the messages whose keys are still stored.
func planRepair(ctx context.Context, admin *operations.Admin, r operations.Repair, handled []delivery) (none operations.Repair, _ error) {
	keys := make([]inbox.Key, len(handled))
	for i, d := range handled {
		keys[i] = inbox.Key{Tenant: d.Tenant, Consumer: d.Consumer, MessageKey: d.MessageKey}
	}
	statuses, err := admin.KeyStatuses(ctx, keys)
	if err != nil {
		return none, err
	}
	var candidates []operations.PlannedKey
	var planned []operations.PlannedMessage
	for i, s := range statuses {
		if !s.HandledAt.IsZero() {
			key := operations.PlannedKey{Tenant: keys[i].Tenant, MessageKey: column.Key(keys[i].MessageKey), HandledAt: s.HandledAt}
			candidates = append(candidates, key)
			planned = append(planned, operations.PlannedMessage{PlannedKey: key, Message: handled[i].Message, HasWrite: r.TakeBack != "" && !s.Skipped})
		}
	}
	if len(planned) == 0 {
		return none, fmt.Errorf("%q has no stored key that is selected", r.Consumer)
	}
	draft, err := admin.DraftRepair(ctx, r)
	if err == nil {
		err = draft.Propose(ctx, candidates)
	}
	if err == nil {
		err = draft.Add(ctx, planned, new(operations.Work))
	}
	if err != nil {
		return none, err
	}
	return draft.Finish(ctx)
}

// settleRepair waits until the App is idle. It fails if a message of the repair then waits for another attempt, which only
// Advance would start.
func (h *Harness) settleRepair(plan *operations.Repair) error {
	if err := h.settle(); err != nil {
		return err
	}
	ctx, cancel := h.limited()
	defer cancel()
	waiting, err := h.store.ListParked(ctx, driver.ParkedFilter{Consumer: plan.Consumer, MessageKey: intake.ID(plan.ID).RowKey(), State: driver.ParkedRetry})
	if len(waiting) > 0 {
		return fmt.Errorf("a key is not repaired: %s", intake.ID(plan.ID).Decode(waiting[0].Error))
	}
	return err
}

// checkRepaired returns an error if a repair has keys left.
func (h *Harness) checkRepaired(admin *operations.Admin, id string) error {
	ctx, cancel := h.limited()
	defer cancel()
	left, err := admin.FailedKeys(ctx, id, 1)
	if len(left) > 0 {
		return fmt.Errorf("%s is not repaired: %s", keyText(left[0].Tenant, left[0].MessageKey), left[0].Error)
	}
	return cmp.Or(err, h.settle())
}

// remember adds a message to the history if its handler has run.
func (l *link) remember(d delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if d.Outcome == inbox.FirstAttempt {
		l.history = append(l.history, d)
	}
}

// handledBy returns the last message that a consumer has handled under each of the keys, in their order. Without keys, it
// returns those of all keys.
func (l *link) handledBy(consumer string, keys []string) (handled []delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	seen := map[messageKey]bool{}
	for _, d := range slices.Backward(l.history) {
		key := messageKey{d.Consumer, d.Tenant, d.MessageKey}
		if d.Consumer == consumer && !seen[key] && (len(keys) == 0 || slices.Contains(keys, d.MessageKey)) {
			seen[key] = true
			handled = append(handled, d)
		}
	}
	slices.Reverse(handled)
	return handled
}
