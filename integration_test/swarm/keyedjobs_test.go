package swarm

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/keyfunc"
)

const receiptJob = "receipt"

// receipt has the arguments of the keyed job.
type receipt struct {
	Tenant, Lane string
	Event        int
}

// receiptsOf returns the keyed jobs that each run of e adds: its own, and that of the event before it.
func (w *world) receiptsOf(e *event) (receipts []receipt) {
	for _, of := range []*event{e, w.event(max(e.number-1, 0))} {
		receipts = append(receipts, receipt{of.tenant, of.lane, of.number})
	}
	return receipts
}

func (s *service[Tx]) addReceipts(app *ackafter.App[Tx]) {
	run := func(statement string) func(context.Context, Tx, *inbox.Message, receipt) error {
		return func(ctx context.Context, tx Tx, _ *inbox.Message, r receipt) error {
			s.log.InfoContext(ctx, "RECEIPT", "event", s.w.event(r.Event), "statement", statement)
			if err := s.exec(ctx, tx, fmt.Sprintf(statement, r.Event)); err != nil {
				return err
			}
			return s.endJob()
		}
	}
	// The take-back leaves a row of its own, so that it cannot hide a receipt that was written twice.
	handler := ackafter.TakeBack(takeBack, run("insert into receipts values (-1 - %d)"), run("insert into receipts values (%d)"))
	s.receipts = app.Job(receiptJob, handler, &ackafter.JobConfig[receipt]{
		Key: keyfunc.JSON("Event"), Retention: -1, Inbox: s.jobConsumer(),
		Tenant: func(r receipt) string { return r.Tenant }, Lane: func(r receipt) string { return r.Lane },
	})
}

// mayRepairReceipt runs a receipt again, from the arguments that its key keeps.
func (w *world) mayRepairReceipt(r *rand.Rand) {
	e := pick(r, w.events...)
	if r.IntN(4) != 0 || !w.has(keyedJobs) || !w.has(repairs) {
		return
	}
	defer w.cancelReceiptRepair()
	ctx, cancel := context.WithTimeout(w.t.Context(), w.scale(3*time.Second))
	defer cancel()
	id, err := w.planReceiptRepair(ctx, operations.PlannedKey{Tenant: e.tenant, MessageKey: fmt.Sprint(e.number)})
	if id != "" {
		_, err = w.admin.RunRepair(ctx, operations.RepairRunRequest{
			ID: id, Overtaken: true, Batch: 1, Pace: func(context.Context, int) error { return nil }, OnProgress: func() {},
		})
	}
	w.log.Info("OPERATOR", "action", "repair receipt", "event", e, "plan", id, "error", err)
}

// planReceiptRepair returns no id if the key keeps no job.
func (w *world) planReceiptRepair(ctx context.Context, key operations.PlannedKey) (id string, err error) {
	statuses, err := w.admin.KeyStatuses(ctx, []inbox.Key{{Tenant: key.Tenant, Consumer: receiptJob, MessageKey: key.MessageKey}})
	if err != nil || statuses[0].HandledAt.IsZero() {
		return "", err
	}
	key.HandledAt = statuses[0].HandledAt
	keys := []operations.PlannedKey{key}
	draft, err := w.admin.DraftRepair(ctx, operations.Repair{Consumer: receiptJob, TakeBack: takeBack})
	if err == nil {
		err = draft.Propose(ctx, keys)
	}
	if err != nil {
		return "", err
	}
	kept, err := draft.KeptJobs(ctx, keys)
	if err != nil || kept[0].Message == nil {
		return "", err
	}
	planned := operations.PlannedMessage{PlannedKey: key, Message: kept[0].Message, Lane: kept[0].Lane, RanAt: kept[0].RanAt, HasWrite: true}
	if err := draft.Add(ctx, []operations.PlannedMessage{planned}, new(operations.Work)); err != nil {
		return "", err
	}
	plan, err := draft.Finish(ctx)
	return plan.ID, err
}

func (w *world) cancelReceiptRepair() {
	if !w.has(keyedJobs) {
		return
	}
	plans, _ := w.admin.Repairs(w.t.Context(), receiptJob)
	for _, plan := range plans {
		_, _ = w.admin.CancelRepair(w.t.Context(), plan.ID) // After a failure, a later call tries again.
	}
}

// checkReceipts requires one receipt for each key that a live run has added. An erasure of a cause may have stopped it.
func (w *world) checkReceipts(committed []*run) {
	isAdded, isOwed, mayBeErased := map[int]bool{}, map[int]bool{}, map[int]bool{}
	for _, r := range committed {
		for _, added := range w.receiptsOf(r.event) {
			isAdded[added.Event] = true
			isOwed[added.Event] = isOwed[added.Event] || !r.isRepair
			mayBeErased[added.Event] = mayBeErased[added.Event] || r.event.forgotten.Load()
		}
	}
	for _, e := range w.events {
		n := w.count(`select (select count(*) from receipts where event = %d) - (select count(*) from receipts where event = -1 - %[1]d)`, e.number)
		if n < 0 || n > 1 || n == 1 && !isAdded[e.number] || n == 0 && isOwed[e.number] && !mayBeErased[e.number] {
			w.violates(keyedJobRunsOnce, e, "it has %d receipts", n)
		}
	}
	w.checkNoDeadLetter(keyedJobRunsOnce, receiptJob)
}

func (w *world) checkNoDeadLetter(r rule, consumer string) {
	for _, row := range must(w.admin.ListParked(w.t.Context(), driver.ParkedFilter{Consumer: consumer, State: driver.ParkedDead})) {
		w.violates(r, nil, "the key %s of %s is dead: %s: %s", row.MessageKey, consumer, row.Reason, row.Error)
	}
}
